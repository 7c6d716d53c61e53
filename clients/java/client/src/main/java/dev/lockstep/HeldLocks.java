package dev.lockstep;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;

/** Locks that were granted together. You can close each by itself, or all at once. */
public final class HeldLocks implements AutoCloseable {
    private final List<HeldLock> locks;

    private HeldLocks(List<HeldLock> locks) {
        this.locks = List.copyOf(locks);
    }

    static HeldLocks take(Handle granted, int count) {
        try {
            List<HeldLock> locks = new ArrayList<>();
            while (locks.size() < count) {
                Call call = granted.call("locks.take");
                locks.add(new HeldLock(call.made(), call.join()));
            }
            return new HeldLocks(locks);
        } finally {
            granted.free();
        }
    }

    /** The locks, in the order of the request. */
    public List<HeldLock> locks() {
        return locks;
    }

    /** False as soon as somebody else may have one of them. */
    public boolean isHeld() {
        return locks.stream().allMatch(Hold::isHeld);
    }

    /** Releases all of them, and then throws as {@link Hold#close} does if one was lost. */
    @Override
    public void close() {
        try {
            CompletableFuture.allOf(locks.stream().map(Hold::closeAsync).toArray(CompletableFuture<?>[]::new)).join();
        } catch (CompletionException e) {
            throw (LockstepException) e.getCause();
        }
    }
}
