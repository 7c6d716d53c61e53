package dev.lockstep.spring;

import dev.lockstep.ClosedException;
import dev.lockstep.Delivery;
import dev.lockstep.Handler;
import dev.lockstep.LockstepException;
import dev.lockstep.MessageQueue;
import dev.lockstep.Worker;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * The worker of one {@link LockstepListener}, which is started again whenever the cluster has refused it.
 *
 * <p>Invariant: it has at most one worker at a time, and starts none after its stop.
 */
final class Listener {
    /** As in Spring's own listener containers. Refusals end only when somebody creates a queue or grants a right. */
    private static final int RETRY_SECONDS = 5;
    private static final System.Logger LOG = System.getLogger("dev.lockstep");

    private final Endpoint endpoint;
    /** Null for platform threads. */
    private final ThreadFactory threads;
    private final CountDownLatch stopping = new CountDownLatch(1);
    private final CompletableFuture<Void> stopped = new CompletableFuture<>();
    private volatile Worker worker;
    private volatile String refusal;

    private Listener(Endpoint endpoint, ThreadFactory threads) {
        this.endpoint = endpoint;
        this.threads = threads;
    }

    /** The first worker starts on this thread, so that wrong settings fail the application's start. */
    static Listener start(Endpoint endpoint, ThreadFactory threads) {
        Listener listener = new Listener(endpoint, threads);
        listener.startWorker();
        if (threads == null) {
            // No daemon: like the worker's threads, it keeps an application without a web server running.
            Thread thread = new Thread(listener::supervise, "lockstep listener " + listener.queue());
            thread.setDaemon(false);
            thread.start();
        } else {
            threads.newThread(listener::supervise).start();
        }
        return listener;
    }

    String queue() {
        return endpoint.queue().name();
    }

    /** Why it does not get messages, or null. */
    String refusal() {
        return refusal;
    }

    /** Completes once its running handlers have finished. */
    synchronized CompletableFuture<Void> stop() {
        stopping.countDown();
        worker.stop();
        return stopped;
    }

    private synchronized void startWorker() {
        if (stopping.getCount() > 0) {
            worker = endpoint.queue().work(endpoint.settings().concurrency(), threads, endpoint.handler());
        }
    }

    private void supervise() {
        try {
            boolean hasFailed = awaitWorker();
            while (hasFailed && !stopping.await(RETRY_SECONDS, TimeUnit.SECONDS)) {
                hasFailed = retry();
            }
        } catch (InterruptedException e) {
            stop();
        } finally {
            worker.stopped().whenComplete((nothing, logged) -> stopped.complete(null));
        }
    }

    /** True if it has failed again. */
    private boolean retry() throws InterruptedException {
        try {
            endpoint.declareIfAsked();
            startWorker();
        } catch (ClosedException e) {
            return false;
        } catch (LockstepException e) {
            return failed(e);
        }
        return awaitWorker();
    }

    /** True if it has failed, and false if it or its client was closed. */
    private boolean awaitWorker() throws InterruptedException {
        try {
            try {
                worker.stopped().get(RETRY_SECONDS, TimeUnit.SECONDS);
            } catch (TimeoutException e) {
                // Only now, or the application would look healthy between each try and its refusal.
                refusal = null;
                worker.stopped().get();
            }
            return false;
        } catch (ExecutionException e) {
            return failed(e.getCause());
        }
    }

    private boolean failed(Throwable cause) {
        refusal = cause.toString();
        LOG.log(System.Logger.Level.WARNING,
                "the listener of queue " + queue() + " tries again in " + RETRY_SECONDS + " s: " + cause.getMessage());
        return true;
    }

    /** What an annotated method asks for. */
    record Endpoint(MessageQueue queue, LockstepListener settings, Handler<Delivery> handler) {
        void declareIfAsked() {
            if (settings.declare()) {
                queue.declare();
            }
        }
    }
}
