package dev.lockstep;

import java.lang.ref.Cleaner;
import java.lang.ref.Reference;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Function;

/**
 * A stream of events. A wait that is interrupted or times out loses no event.
 *
 * @param <T> the type of its events
 */
public final class Watch<T> implements AutoCloseable {
    private final Handle handle;
    private final Function<Fields, T> read;
    private final Cleaner.Cleanable cleanable;
    private final ReentrantLock reading = new ReentrantLock();
    /** Outlives a wait that gives up, because its reply may be on its way. */
    private Call next;

    private Watch(Handle handle, Function<Fields, T> read) {
        this.handle = handle;
        this.read = read;
        cleanable = closeWhenUnreachable();
    }

    static <T> Watch<T> open(Call call, Function<Fields, T> read) {
        call.execute();
        return new Watch<>(call.made(), read);
    }

    /** Not by the handle, which a kept call leaves reachable. */
    private Cleaner.Cleanable closeWhenUnreachable() {
        return Handle.CLEANER.register(this, handle::free);
    }

    /** Waits for the next event. Throws {@link ClosedException} once the watch or its client is closed. */
    public T next() throws InterruptedException {
        try {
            return next(ChronoUnit.FOREVER.getDuration());
        } catch (TimeoutException e) {
            throw new IllegalStateException(e);
        }
    }

    /** As {@link #next()}, for a limited time. */
    public T next(Duration timeout) throws InterruptedException, TimeoutException {
        long started = System.nanoTime();
        long nanos = Math.max(0, TimeUnit.NANOSECONDS.convert(timeout));
        if (!reading.tryLock(nanos, TimeUnit.NANOSECONDS)) {
            throw new TimeoutException();
        }
        try {
            if (next == null) {
                next = handle.call("watch.next").start();
            }
            Object event = next.reply.get(nanos - (System.nanoTime() - started), TimeUnit.NANOSECONDS);
            next = null;
            return read.apply((Fields) Failure.check(event));
        } catch (ExecutionException e) {
            throw new IllegalStateException(e);
        } finally {
            reading.unlock();
            Reference.reachabilityFence(this);
        }
    }

    /** Ends the watch, and any wait for its next event. */
    @Override
    public void close() {
        cleanable.clean();
    }
}
