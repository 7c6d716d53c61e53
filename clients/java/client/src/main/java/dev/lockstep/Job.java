package dev.lockstep;

import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/** A task that runs once for each period, however many replicas ask for it. */
public final class Job {
    private final String name;
    private final Supplier<Handle> open;
    private final Handle handle;

    Job(String name, Supplier<Handle> open) {
        this.name = name;
        this.open = open;
        handle = open.get();
        handle.freeWhenUnreachable();
    }

    /** Waits until this replica gets a period, through outages too. */
    public JobRun next() throws InterruptedException {
        Call call = handle.call("job.next").fromThisThread().traced();
        return new JobRun(call.made(), call.await());
    }

    /** Waits for the job's lock, and returns the oldest period that is due then. Empty if none is. */
    public Optional<JobRun> due() throws InterruptedException {
        Call call = handle.call("job.due").fromThisThread().traced();
        return Optional.ofNullable(call.await()).map(grant -> new JobRun(call.made(), grant));
    }

    /**
     * Starts a thread that calls the handler for each period that this replica gets. A period is completed when the
     * handler returns. If the handler throws, that is logged, and the period is tried again after a pause.
     */
    public Worker work(Handler<JobRun> handler) {
        Objects.requireNonNull(handler, "handler");
        // A handle of its own, because freeing that is what ends the worker's wait.
        Handle job = open.get();
        Runnable loop = () -> {
            while (true) {
                Call call = job.call("job.next").fromThisThread();
                if (!run(new JobRun(call.made(), call.join()), handler)) {
                    job.call("job.failed").join();
                }
            }
        };
        return Worker.start("job " + name, 1, null, loop, () -> {
            job.free();
            return CompletableFuture.completedFuture(null);
        });
    }

    /** False if it has failed. */
    private boolean run(JobRun run, Handler<JobRun> handler) {
        try (run) {
            handler.handle(run);
            run.end("hold.complete");
            return true;
        } catch (Throwable e) {
            Bridge.LOG.log(System.Logger.Level.ERROR, "job " + name + " failed in the period from " + run.start(), e);
            return false;
        } finally {
            // An interrupt was meant for this run, not for the next.
            Thread.interrupted();
        }
    }
}
