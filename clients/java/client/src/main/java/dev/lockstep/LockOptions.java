package dev.lockstep;

import java.time.Duration;
import java.util.Map;

/** How to ask for a lock or for permits. Each method returns a changed copy. */
public final class LockOptions extends Options {
    /** The defaults. */
    public LockOptions() {
        this(Map.of());
    }

    private LockOptions(Map<String, Object> fields) {
        super(fields);
    }

    /** How long to wait at most. Zero does not wait. By default there is no limit. */
    public LockOptions timeout(Duration timeout) {
        return new LockOptions(with("timeout", timeout));
    }

    /** Shares the lock with other readers. Not for permits. */
    public LockOptions shared() {
        return new LockOptions(with("shared", true));
    }

    /** Makes the lock re-entrant for this name. Give an empty one if you hand the lock to another thread. */
    public LockOptions owner(String owner) {
        return new LockOptions(with("owner", owner));
    }

    /** Has the cluster take it back after this time, even if its session lives. */
    public LockOptions maxHold(Duration limit) {
        return new LockOptions(with("maxHold", limit));
    }
}
