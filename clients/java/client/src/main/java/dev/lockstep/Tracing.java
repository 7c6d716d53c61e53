package dev.lockstep;

/** How a client takes part in traces: not at all, or through {@link OpenTelemetryTracing}. */
public class Tracing {
    /** Takes no part in traces. */
    public static final Tracing NONE = new Tracing();

    Tracing() {}

    /** The global instance of OpenTelemetry, if the application has a version that can be asked without setting it. */
    static Tracing detect() {
        try {
            Class.forName("io.opentelemetry.api.GlobalOpenTelemetry").getMethod("getOrNoop");
            return OpenTelemetryTracing.global();
        } catch (ReflectiveOperationException | LinkageError e) {
            return NONE;
        }
    }

    /** The current span, or null. */
    String traceparent() {
        return null;
    }

    /** Begins the span in which a message is sent. */
    Activity send(String destination) {
        return Activity.NONE;
    }

    /** Begins the span in which a message is processed. It is current on this thread until it ends. */
    Activity process(String queue, Delivery delivery) {
        return Activity.NONE;
    }

    /** A span, without OpenTelemetry's types. */
    interface Activity {
        Activity NONE = failure -> { };

        default String traceparent() {
            return null;
        }

        /** The failure is null after a success. */
        void end(Throwable failure);
    }
}
