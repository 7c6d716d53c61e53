package dev.lockstep;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/** A session with settings of your own. Its locks end with it, and it lasts until it is closed or lost. */
public final class Session extends LockSource implements AutoCloseable {
    private final String id;
    private final LossSignal signal;

    Session(Handle handle, String id) {
        super(handle);
        this.id = id;
        signal = new LossSignal(handle, "session.lost", SessionLostException::withClient);
    }

    /** Its id in hexadecimal, as {@code lockstepctl} shows it. */
    public String id() {
        return id;
    }

    /** False once it is closed, or may have expired. */
    public boolean isAlive() {
        return handle.test("session.isAlive");
    }

    /** Completes with the cause when the session is lost, or its client is closed. {@link #close} cancels it. */
    public CompletableFuture<LockstepException> lost() {
        return signal.listen();
    }

    /** Waits until so many parties have arrived at a barrier, and returns their generation. */
    public long barrier(String name, int parties) throws InterruptedException {
        return barrier(name, parties, null);
    }

    /** As {@link #barrier(String, int)}, but throws {@link LockTimeoutException} after the timeout. */
    public long barrier(String name, int parties, Duration timeout) throws InterruptedException {
        Call call = handle.call("session.barrier").with("name", name).with("parties", parties);
        return (Long) call.with("timeout", timeout).traced().await();
    }

    /** Ends the session. What it still holds is lost. Throws {@link SessionLostException} if it was lost before. */
    @Override
    public void close() {
        signal.endWith(handle.call("session.close"));
    }
}
