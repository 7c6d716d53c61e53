package dev.lockstep;

import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/**
 * A message that is leased to this consumer. Settle it once, with {@link #ack}, {@link #nack} or {@link #reject}. These
 * wait for the cluster, also on an interrupted thread, and throw {@link LeaseLostException} if they came too late.
 */
public final class Delivery implements AutoCloseable {
    private final Handle handle;
    private final Fields message;
    private final LossSignal signal;

    Delivery(Handle handle, Object message) {
        this.handle = handle;
        this.message = (Fields) message;
        signal = new LossSignal(handle, "delivery.lost",
                () -> new LeaseLostException("the message was given back when its consumer or client was closed"));
    }

    Delivery givenBackWhenUnreachable() {
        handle.freeWhenUnreachable();
        return this;
    }

    /** The message's bytes, not a copy. */
    public byte[] data() {
        return message.bytes("data");
    }

    /** The message's bytes, read as UTF-8. */
    public String text() {
        return message.text("data");
    }

    /** Its ordering key, or empty. */
    public String key() {
        return message.text("key");
    }

    /** The id that its producer gave it, or empty. */
    public String id() {
        return message.text("id");
    }

    /** Its priority. Higher ones come first. */
    public int priority() {
        return message.count("priority");
    }

    /** Its headers. */
    public Map<String, String> headers() {
        return message.texts("headers");
    }

    /** Its media type, or empty. */
    public String contentType() {
        return message.text("contentType");
    }

    /** The partition that stores it. */
    public int partition() {
        return message.count("partition");
    }

    /** Its number in that partition. */
    public long sequence() {
        return message.number("sequence");
    }

    /** How many tries have failed before this one. */
    public int attempts() {
        return message.count("attempts");
    }

    /** How long ago it was stored, when it was delivered. */
    public Duration age() {
        return message.duration("age").orElse(Duration.ZERO);
    }

    /** In a dead-letter queue: where it came from, and why. */
    public Optional<Origin> origin() {
        return Optional.ofNullable((Fields) message.get("origin")).map(it -> new Origin(
                it.text("queue"), it.text("reason"), it.count("attempts"), Objects.toString(it.text("error"), "")));
    }

    boolean hasAttemptTimeout() {
        return message.flag("hasAttemptTimeout");
    }

    /** False once it is settled, or another consumer may have it. */
    public boolean isLeased() {
        return handle.test("delivery.isLeased");
    }

    /**
     * Completes with the cause when the lease is lost, as it is at the queue's {@link QueueSettings#attemptTimeout}.
     * Settling or closing the delivery cancels it.
     */
    public CompletableFuture<LockstepException> lost() {
        return signal.listen();
    }

    /**
     * Has the acknowledgement publish a message to a queue in the same step, and so exactly once. Nothing is published
     * unless this try succeeds. A second call replaces the first.
     */
    public void setFollowUp(String queue, Message followUp) {
        Message traced = followUp.inTrace(handle.bridge.tracing.traceparent());
        handle.call("delivery.setFollowUp").with("queue", queue).with(traced).join();
    }

    /** The message is done. */
    public void ack() {
        settle(ackCall());
    }

    /** As {@link #ack}, without blocking. Cancelling the future changes nothing. */
    public CompletableFuture<Void> ackAsync() {
        return signal.beginEnd() ? signal.endLater(ackCall()) : CompletableFuture.failedFuture(settledBefore());
    }

    /** This try has failed. The message comes again after the queue's backoff, and keeps the error, if any. */
    public void nack(String error) {
        nack(null, error);
    }

    /** As {@link #nack(String)}, but after this delay. With zero, a backoff that the queue sets still applies. */
    public void nack(Duration delay, String error) {
        settle(nackCall(delay, error));
    }

    /** No try can succeed, so the message becomes a dead letter. The error, or null, is noted with it. */
    public void reject(String error) {
        settle(handle.call("delivery.reject").with("error", error));
    }

    /** Gives the message back unless it is settled, which counts as no try. */
    @Override
    public void close() {
        if (signal.beginEnd()) {
            handle.free();
            signal.end(null);
        }
    }

    Call ackCall() {
        return handle.call("delivery.ack");
    }

    Call nackCall(Duration delay, String error) {
        return handle.call("delivery.nack").with("delay", delay).with("error", error);
    }

    /** Does nothing if the handler has settled it. {@code onError} runs on the thread that fetches replies. */
    CompletableFuture<?> settleInBackground(Call verdict, Consumer<LockstepException> onError) {
        if (!signal.beginEnd()) {
            return CompletableFuture.completedFuture(null);
        }
        return verdict.start().reply.thenAccept(reply -> Optional.ofNullable(signal.end(reply)).ifPresent(onError));
    }

    private void settle(Call verdict) {
        if (!signal.endWith(verdict)) {
            throw settledBefore();
        }
    }

    private static LeaseLostException settledBefore() {
        return new LeaseLostException("the message was settled or given back before");
    }

    /** The queue that gave a message up, its reason, the number of tries, and the last error that was noted. */
    public record Origin(String queue, String reason, int attempts, String error) {}
}
