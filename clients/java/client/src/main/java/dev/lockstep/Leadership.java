package dev.lockstep;

/** The lead of an election. Closing it resigns. */
public final class Leadership extends Hold {
    Leadership(Handle handle, Object grant) {
        super(handle, grant);
    }

    /** Publishes another value to the election's observers. */
    public void proclaim(String value) {
        update(handle.call("hold.proclaim").with("value", value).execute());
    }

    /** Confirms with the cluster that this is the leader, and throws if it is not. */
    public void renew() {
        update(handle.call("hold.renew").execute());
    }
}
