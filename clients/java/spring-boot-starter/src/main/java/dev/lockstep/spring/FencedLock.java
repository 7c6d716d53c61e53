package dev.lockstep.spring;

import dev.lockstep.HeldLock;
import dev.lockstep.LockTimeoutException;
import dev.lockstep.LockstepClient;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * A {@link Lock} across processes, which is re-entrant for each thread and has a fencing token. Threads get it in
 * order of arrival. Its methods throw the client's exceptions: {@link #unlock} does if the lock was lost meanwhile.
 */
public final class FencedLock implements Lock {
    private final LockstepClient client;
    private final String name;
    private final Map<Owner, Entries> held;

    FencedLock(LockstepClient client, String name, Map<Owner, Entries> held) {
        this.client = client;
        this.name = name;
        this.held = held;
    }

    /** Its name in the cluster, which a fenced write takes together with the token. */
    public String name() {
        return name;
    }

    /** The fencing token of this thread's grant. Send it with each write. */
    public long token() {
        return entries().grant.token();
    }

    /** Whether this thread holds the lock. False as soon as somebody else may have it. */
    public boolean isHeldByCurrentThread() {
        Entries entries = held.get(owner());
        return entries != null && entries.grant.isHeld();
    }

    /** An interrupt does not end the wait, but costs the thread its place in line. */
    @Override
    public void lock() {
        acquireUninterruptibly(null);
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        acquire(null);
    }

    @Override
    public boolean tryLock() {
        return acquireUninterruptibly(Duration.ZERO);
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        return acquire(Duration.ofNanos(Math.max(0, unit.toNanos(time))));
    }

    @Override
    public void unlock() {
        Entries entries = entries();
        if (--entries.count == 0) {
            held.remove(owner());
            entries.grant.close();
        }
    }

    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("a Lockstep lock has no conditions");
    }

    private boolean acquireUninterruptibly(Duration timeout) {
        boolean isInterrupted = false;
        try {
            while (true) {
                try {
                    return acquire(timeout);
                } catch (InterruptedException e) {
                    isInterrupted = true;
                }
            }
        } finally {
            if (isInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    /** A timeout of null is no limit. */
    private boolean acquire(Duration timeout) throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        Entries entries = held.get(owner());
        if (entries != null) {
            if (!entries.grant.isHeld()) {
                // Entering a lock that is lost would promise what is no longer true.
                throw entries.grant.lost().join();
            }
            entries.count++;
            return true;
        }
        try {
            held.put(owner(), new Entries(client.lock(name, timeout)));
            return true;
        } catch (LockTimeoutException e) {
            if (timeout == null) {
                throw e;
            }
            return false;
        }
    }

    private Entries entries() {
        Entries entries = held.get(owner());
        if (entries == null) {
            throw new IllegalMonitorStateException("this thread does not hold the lock " + name);
        }
        return entries;
    }

    private Owner owner() {
        return new Owner(Thread.currentThread(), name);
    }

    record Owner(Thread thread, String name) {}

    /** A grant, and how often its thread has entered it. Only that thread uses this. */
    static final class Entries {
        private final HeldLock grant;
        private long count = 1;

        private Entries(HeldLock grant) {
            this.grant = grant;
        }
    }
}
