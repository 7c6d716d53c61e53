package dev.lockstep;

/** Permits of a semaphore. Closing gives them back. */
public final class Permits extends Hold {
    Permits(Handle handle, Object grant) {
        super(handle, grant);
    }

    /** Confirms with the cluster that they are held, and throws if they are not. */
    public void renew() {
        update(handle.call("hold.renew").execute());
    }
}
