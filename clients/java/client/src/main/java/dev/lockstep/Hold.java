package dev.lockstep;

import java.lang.ref.Cleaner;
import java.util.concurrent.CompletableFuture;

/**
 * One grant of a lock, of permits, of the lead or of a job's run. Any thread may use and close it.
 *
 * <p>One that is garbage-collected without being closed stays held, because its code may still be at work.
 */
public abstract class Hold implements AutoCloseable {
    final Handle handle;
    final LossSignal signal;

    private final Cleaner.Cleanable leakWarning;
    private volatile Fields grant;

    Hold(Handle handle, Object grant) {
        this.handle = handle;
        this.grant = (Fields) grant;
        signal = new LossSignal(handle, "hold.lost", SessionLostException::withClient);
        leakWarning = warnOfLeak();
    }

    private Cleaner.Cleanable warnOfLeak() {
        return Handle.CLEANER.register(this, new Leak(handle, signal, grant));
    }

    /** The name of the lock, semaphore, election or job. */
    public final String name() {
        return grant.text("name");
    }

    /** The fencing token, which is greater than that of every earlier holder. Send it with each write. */
    public final long token() {
        return grant.number("token");
    }

    /** The id of the session that holds it. */
    public final String sessionId() {
        return grant.text("session");
    }

    /** False as soon as somebody else may have it. This checks the clock, and needs no network. */
    public final boolean isHeld() {
        return handle.test("hold.isHeld");
    }

    /**
     * Completes with the cause when this is lost, before anybody else can get it. Closing its session or client counts
     * as a loss. A release cancels the future instead.
     */
    public final CompletableFuture<LockstepException> lost() {
        return signal.listen();
    }

    /**
     * Releases it, also on an interrupted thread. A second call does nothing.
     *
     * @throws SessionLostException if it was lost with its session
     * @throws RefusedException with the reason {@code STALE_TOKEN} if it was held beyond its {@code maxHold}
     */
    @Override
    public final void close() {
        end("hold.release");
    }

    /** Releases it without blocking. The future fails as {@link #close} does. Cancelling it changes nothing. */
    public final CompletableFuture<Void> closeAsync() {
        if (!signal.beginEnd()) {
            return CompletableFuture.completedFuture(null);
        }
        leakWarning.clean();
        return signal.endLater(handle.call("hold.release"));
    }

    /** False if it has ended before. */
    final boolean end(String operation) {
        try {
            return signal.endWith(handle.call(operation).traced());
        } finally {
            leakWarning.clean();
        }
    }

    /** For a grant that came too late for its caller, who has freed it. */
    final void discard() {
        signal.beginEnd();
        leakWarning.clean();
    }

    final Fields grant() {
        return grant;
    }

    /** Takes the description that a change has returned, which may have another token. */
    final void update(Object changed) {
        grant = (Fields) changed;
    }

    @Override
    public String toString() {
        return getClass().getSimpleName() + "[name=" + name() + ", token=" + token() + "]";
    }

    private record Leak(Handle handle, LossSignal signal, Fields grant) implements Runnable {
        @Override
        public void run() {
            if (signal.isEnding()) {
                return;
            }
            if (handle.test("hold.isHeld")) {
                handle.bridge.warn("the lock " + grant.text("name") + " was dropped without being closed, and stays"
                        + " held until its session ends: use try-with-resources");
            } else {
                handle.free();
            }
        }
    }
}
