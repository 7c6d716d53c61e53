package dev.lockstep;

import java.lang.ref.Cleaner;
import java.util.concurrent.CompletableFuture;

/** Sends messages to a queue or a topic. One thread's messages with the same key are stored in their order. */
public final class MessageProducer implements AutoCloseable {
    private final Handle handle;
    private final String destination;
    private final Cleaner.Cleanable cleanable;

    MessageProducer(Call open, String destination) {
        open.join();
        handle = open.made();
        this.destination = destination;
        cleanable = handle.freeWhenUnreachable();
    }

    /** Sends text, and returns once it is stored. */
    public Published publish(String text) {
        return publish(Message.of(text));
    }

    /** Sends a message, and returns once it is stored. */
    public Published publish(Message message) {
        Tracing.Activity span = handle.bridge.tracing.send(destination);
        Throwable failure = null;
        try {
            return Published.read(call(message, span).execute());
        } catch (RuntimeException e) {
            failure = e;
            throw e;
        } finally {
            span.end(failure);
        }
    }

    /**
     * Sends a message, and blocks only while the producer's buffer is full. The future completes once the message is
     * stored. A message whose future is cancelled may be stored all the same.
     */
    public CompletableFuture<Published> send(Message message) {
        handle.call("producer.ready").execute();
        Tracing.Activity span = handle.bridge.tracing.send(destination);
        CompletableFuture<Published> stored = call(message, span).async(Published::read);
        stored.whenComplete((published, failure) -> span.end(failure));
        return stored;
    }

    private Call call(Message message, Tracing.Activity span) {
        return handle.call("producer.publish").with(message.inTrace(span.traceparent()));
    }

    /** Waits until every earlier message is stored or has failed. Its future tells which. */
    public void flush() {
        handle.call("producer.flush").execute();
    }

    /** As {@link #flush}, also on an interrupted thread, and takes no more messages. */
    @Override
    public void close() {
        handle.call("producer.close").closeTarget();
        cleanable.clean();
    }
}
