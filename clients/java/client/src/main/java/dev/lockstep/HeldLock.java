package dev.lockstep;

import java.time.Duration;

/** A lock that was granted. Closing it releases it. */
public final class HeldLock extends Hold {
    HeldLock(Handle handle, Object grant) {
        super(handle, grant);
    }

    /** Whether other readers may hold it too. */
    public boolean isShared() {
        return grant().flag("shared");
    }

    /** Confirms with the cluster that it is held, and throws if it is not. */
    public void renew() {
        update(handle.call("hold.renew").execute());
    }

    /**
     * Makes a shared lock exclusive once the other readers have left, which gives it a new token. After an interrupt,
     * {@link #renew} finds out how it ended.
     */
    public void upgrade() throws InterruptedException {
        upgrade(null);
    }

    /** As {@link #upgrade()}, but throws {@link LockTimeoutException} after the timeout, and stays shared. */
    public void upgrade(Duration timeout) throws InterruptedException {
        update(handle.call("hold.upgrade").with("timeout", timeout).traced().await());
    }

    /** Makes an exclusive lock shared, without letting go in between. */
    public void downgrade() {
        update(handle.call("hold.downgrade").execute());
    }
}
