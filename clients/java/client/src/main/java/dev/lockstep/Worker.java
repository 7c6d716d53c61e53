package dev.lockstep;

import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;

/** Threads that run a handler, until the worker or its client is closed, or the cluster refuses it. */
public final class Worker implements AutoCloseable {
    private final String name;
    private final Supplier<CompletableFuture<?>> endWaits;
    private final List<Thread> threads = new ArrayList<>();
    private final AtomicInteger running;
    private final AtomicBoolean isStopping = new AtomicBoolean();
    private final AtomicReference<Throwable> failure = new AtomicReference<>();
    private final CompletableFuture<Void> drained = new CompletableFuture<>();
    private final CompletableFuture<Void> stopped = new CompletableFuture<>();

    private Worker(String name, int concurrency, Supplier<CompletableFuture<?>> endWaits) {
        this.name = name;
        this.endWaits = endWaits;
        running = new AtomicInteger(concurrency);
    }

    /**
     * Runs a loop on each thread. {@code endWaits} must make the loops end with a {@link ClosedException}. Without a
     * factory the threads are platform threads, and no daemons.
     */
    static Worker start(String name, int concurrency, ThreadFactory factory, Runnable loop,
            Supplier<CompletableFuture<?>> endWaits) {
        Worker worker = new Worker(name, concurrency, endWaits);
        try {
            for (int at = 1; at <= concurrency; at++) {
                Runnable task = () -> worker.run(loop);
                worker.threads.add(factory == null ? userThread(task, name + " " + at) : factory.newThread(task));
            }
            worker.threads.forEach(Thread::start);
        } catch (RuntimeException | Error e) {
            worker.stop();
            throw e;
        }
        return worker;
    }

    private static Thread userThread(Runnable task, String name) {
        Thread thread = new Thread(task, "lockstep " + name);
        thread.setDaemon(false);
        return thread;
    }

    private void run(Runnable loop) {
        try {
            loop.run();
        } catch (Throwable e) {
            if (!(e instanceof ClosedException) && !isStopping.get() && failure.compareAndSet(null, e)) {
                Bridge.LOG.log(System.Logger.Level.ERROR, "the worker of " + name + " has stopped", e);
            }
        } finally {
            stop();
            if (running.decrementAndGet() == 0) {
                drained.join();
                Optional.ofNullable(failure.get())
                        .ifPresentOrElse(stopped::completeExceptionally, () -> stopped.complete(null));
            }
        }
    }

    /** Completes when the worker has stopped, and fails with the refusal that has stopped it, if one has. */
    public CompletableFuture<Void> stopped() {
        return stopped.copy();
    }

    /** Begins to stop without waiting: takes no more work, and lets running handlers finish. See {@link #stopped}. */
    public CompletableFuture<Void> stop() {
        if (isStopping.compareAndSet(false, true)) {
            endWaits.get().whenComplete((result, error) -> drained.complete(null));
        }
        return stopped();
    }

    /**
     * Stops, and waits for the running handlers, unless one of them is the caller. An interrupt is passed on to the
     * handlers, and the wait goes on.
     */
    @Override
    public void close() {
        CompletableFuture<Void> ended = stop().exceptionally(logged -> null);
        if (threads.contains(Thread.currentThread())) {
            return;
        }
        try {
            ended.get();
        } catch (InterruptedException e) {
            threads.forEach(Thread::interrupt);
            ended.join();
            Thread.currentThread().interrupt();
        } catch (ExecutionException e) {
            throw new IllegalStateException(e);
        }
    }
}
