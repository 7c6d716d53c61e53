package dev.lockstep;

import java.lang.ref.Cleaner;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** Takes messages from a queue. Several threads may share it. The client extends each lease in the background. */
public final class MessageConsumer implements AutoCloseable {
    private final Handle handle;
    private final Cleaner.Cleanable cleanable;

    MessageConsumer(Call open) {
        open.join();
        handle = open.made();
        cleanable = handle.freeWhenUnreachable();
    }

    /** Waits for a message. Throws {@link ClosedException} once the consumer or its client is closed. */
    public Delivery receive() throws InterruptedException {
        Call call = handle.call("consumer.receive");
        return new Delivery(call.made(), call.await()).givenBackWhenUnreachable();
    }

    /** Waits for a message. Empty if none has come within the timeout. */
    public Optional<Delivery> receive(Duration timeout) throws InterruptedException {
        Call call = handle.call("consumer.receive").with("timeout", timeout);
        return Optional.ofNullable(call.await()).map(it -> new Delivery(call.made(), it).givenBackWhenUnreachable());
    }

    /** Asks for a message without blocking. Cancelling the future gives back a message that comes too late. */
    public CompletableFuture<Delivery> receiveAsync() {
        Call call = handle.call("consumer.receive");
        return call.async(it -> new Delivery(call.made(), it).givenBackWhenUnreachable());
    }

    /** For a worker, which always settles, and is stopped by {@link #drain} and not by an interrupt. */
    Delivery take() {
        Call call = handle.call("consumer.receive");
        return new Delivery(call.made(), call.join());
    }

    /** Stops, and completes once all received messages are settled. */
    CompletableFuture<?> drain() {
        return handle.call("consumer.close").with("drain", true).async(nothing -> null);
    }

    /** Ends all receives, and gives back what was fetched ahead, without waiting. You can still settle deliveries. */
    public void stop() {
        cleanable.clean();
    }

    /** Ends all receives, and gives back all unsettled messages, which counts as no try. After a stop: nothing. */
    @Override
    public void close() {
        handle.call("consumer.close").closeTarget();
        cleanable.clean();
    }
}
