package dev.lockstep;

import io.opentelemetry.api.GlobalOpenTelemetry;
import io.opentelemetry.api.OpenTelemetry;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanBuilder;
import io.opentelemetry.api.trace.SpanContext;
import io.opentelemetry.api.trace.SpanKind;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.api.trace.TraceFlags;
import io.opentelemetry.api.trace.TraceState;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.Scope;
import java.util.Objects;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Spans as OpenTelemetry's conventions for messaging have them. No other class needs that library. */
public final class OpenTelemetryTracing extends Tracing {
    private static final Pattern TRACEPARENT = Pattern.compile("00-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})");

    private final Supplier<OpenTelemetry> openTelemetry;

    private OpenTelemetryTracing(Supplier<OpenTelemetry> openTelemetry) {
        this.openTelemetry = openTelemetry;
    }

    /** Uses this instance in place of the global one. */
    public static Tracing of(OpenTelemetry openTelemetry) {
        Objects.requireNonNull(openTelemetry, "openTelemetry");
        return new OpenTelemetryTracing(() -> openTelemetry);
    }

    /** Looks each time, because the application may set the instance after it has connected. */
    static Tracing global() {
        return new OpenTelemetryTracing(GlobalOpenTelemetry::getOrNoop);
    }

    @Override
    String traceparent() {
        return format(Span.current());
    }

    @Override
    Activity send(String destination) {
        return new ActiveSpan(span("send", SpanKind.PRODUCER, destination).startSpan(), Scope.noop());
    }

    @Override
    Activity process(String queue, Delivery delivery) {
        Context sender = parse(delivery.headers().getOrDefault("traceparent", ""));
        Span span = span("process", SpanKind.CONSUMER, queue).setParent(sender).startSpan();
        return new ActiveSpan(span, span.makeCurrent());
    }

    private SpanBuilder span(String operation, SpanKind kind, String destination) {
        return openTelemetry.get().getTracer("dev.lockstep").spanBuilder(operation + " " + destination)
                .setSpanKind(kind)
                .setAttribute("messaging.system", "lockstep")
                .setAttribute("messaging.operation.name", operation)
                .setAttribute("messaging.destination.name", destination);
    }

    private static String format(Span span) {
        SpanContext it = span.getSpanContext();
        return it.isValid() ? "00-" + it.getTraceId() + "-" + it.getSpanId() + "-" + it.getTraceFlags().asHex() : null;
    }

    private static Context parse(String traceparent) {
        Matcher parts = TRACEPARENT.matcher(traceparent);
        if (!parts.matches()) {
            return Context.root();
        }
        TraceFlags flags = TraceFlags.fromHex(parts.group(3), 0);
        return Context.root().with(Span.wrap(
                SpanContext.createFromRemoteParent(parts.group(1), parts.group(2), flags, TraceState.getDefault())));
    }

    private record ActiveSpan(Span span, Scope scope) implements Activity {
        @Override
        public String traceparent() {
            return format(span);
        }

        @Override
        public void end(Throwable failure) {
            scope.close();
            if (failure != null) {
                span.recordException(failure).setStatus(StatusCode.ERROR);
            }
            span.end();
        }
    }
}
