package dev.lockstep;

import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.concurrent.TimeUnit;

/**
 * Daemon threads that complete the application's futures, and so run its callbacks.
 *
 * <p>Every task counts as blocking, so the pool has another thread ready for the next one. Unlike a cached pool, it
 * does not start a thread for each task of a burst. Idle threads end, so it needs no shutdown.
 */
final class CallbackPool implements Executor {
    /** Bounds the memory of stacks. Once so many callbacks block at once, further ones wait. */
    private static final int MAX_THREADS = 4_096;
    private static final long IDLE_SECONDS = 5;

    private final ForkJoinPool pool;

    CallbackPool(String name) {
        ClassLoader loader = Thread.currentThread().getContextClassLoader();
        ForkJoinPool.ForkJoinWorkerThreadFactory threads = owner -> {
            ForkJoinWorkerThread thread = ForkJoinPool.defaultForkJoinWorkerThreadFactory.newThread(owner);
            thread.setName(name);
            thread.setContextClassLoader(loader);
            return thread;
        };
        pool = new ForkJoinPool(1, threads, null, true, 0, MAX_THREADS, 1, full -> true,
                IDLE_SECONDS, TimeUnit.SECONDS);
    }

    @Override
    public void execute(Runnable task) {
        pool.submit(() -> {
            ForkJoinPool.managedBlock(new Blocker(task));
            return null;
        });
    }

    private record Blocker(Runnable task) implements ForkJoinPool.ManagedBlocker {
        @Override
        public boolean block() {
            task.run();
            return true;
        }

        @Override
        public boolean isReleasable() {
            return false;
        }
    }
}
