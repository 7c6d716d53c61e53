package dev.lockstep;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * What a client and a session both do: take locks and permits, lead elections, and run jobs.
 *
 * <p>An interrupt, or the cancellation of a future, ends a wait and leaves nothing held.
 */
public abstract class LockSource {
    private static final LockOptions DEFAULTS = new LockOptions();

    final Handle handle;

    LockSource(Handle handle) {
        this.handle = handle;
    }

    /** Waits for an exclusive lock. It is not re-entrant, unless {@link LockOptions#owner} names an owner. */
    public HeldLock lock(String name) throws InterruptedException {
        return lock(name, DEFAULTS);
    }

    /** Waits for an exclusive lock, and throws {@link LockTimeoutException} if it is still taken after the timeout. */
    public HeldLock lock(String name, Duration timeout) throws InterruptedException {
        return lock(name, DEFAULTS.timeout(timeout));
    }

    /** Waits for a lock. The calling thread counts as its holder in the search for deadlocks. */
    public HeldLock lock(String name, LockOptions options) throws InterruptedException {
        Call call = request("source.lock", options).with("name", name).fromThisThread();
        return new HeldLock(call.made(), call.await());
    }

    /** Takes an exclusive lock if it is free now. */
    public Optional<HeldLock> tryLock(String name) {
        Call call = request("source.lock", DEFAULTS).with("name", name).with("timeout", 0).fromThisThread();
        try {
            return Optional.of(new HeldLock(call.made(), call.execute()));
        } catch (LockTimeoutException e) {
            return Optional.empty();
        }
    }

    /** Asks for an exclusive lock without blocking. */
    public CompletableFuture<HeldLock> lockAsync(String name) {
        return lockAsync(name, DEFAULTS);
    }

    /** Asks for a lock without blocking. It belongs to no thread, so only a named owner has its deadlocks found. */
    public CompletableFuture<HeldLock> lockAsync(String name, LockOptions options) {
        Call call = request("source.lock", options).with("name", name);
        return call.async(grant -> new HeldLock(call.made(), grant));
    }

    /** Waits for several exclusive locks, and gets all of them or none. */
    public HeldLocks lockAll(List<String> names) throws InterruptedException {
        return lockAll(names, DEFAULTS);
    }

    /** Waits for several locks, and gets all of them or none. */
    public HeldLocks lockAll(List<String> names, LockOptions options) throws InterruptedException {
        List<String> asked = new ArrayList<>(names);
        Call call = request("source.lockAll", options).with("names", asked).fromThisThread();
        call.await();
        return HeldLocks.take(call.made(), asked.size());
    }

    /** Waits for one permit of a semaphore that has {@code size} of them. */
    public Permits semaphore(String name, int size) throws InterruptedException {
        return semaphore(name, size, 1, DEFAULTS);
    }

    /** Waits for some permits of a semaphore that has {@code size} of them. */
    public Permits semaphore(String name, int size, int permits, LockOptions options) throws InterruptedException {
        Call call = permits(name, size, permits, options);
        return new Permits(call.made(), call.await());
    }

    /** Asks for permits without blocking. */
    public CompletableFuture<Permits> semaphoreAsync(String name, int size, int permits, LockOptions options) {
        Call call = permits(name, size, permits, options);
        return call.async(grant -> new Permits(call.made(), grant));
    }

    private Call permits(String name, int size, int permits, LockOptions options) {
        return request("source.semaphore", options).with("name", name).with("size", size).with("permits", permits);
    }

    /** Waits to lead an election, and publishes a value such as an address. A client waits through outages too. */
    public Leadership campaign(String name, String value) throws InterruptedException {
        Call call = request("source.campaign", DEFAULTS).with("name", name).with("value", value);
        return new Leadership(call.made(), call.await());
    }

    /** Campaigns without blocking. */
    public CompletableFuture<Leadership> campaignAsync(String name, String value) {
        Call call = request("source.campaign", DEFAULTS).with("name", name).with("value", value);
        return call.async(grant -> new Leadership(call.made(), grant));
    }

    /** Names a job that runs once for each period, however many replicas ask for it. */
    public Job job(String name, Duration every) {
        return job(name, every, new JobOptions());
    }

    /** Names a job that runs once for each period, however many replicas ask for it. */
    public Job job(String name, Duration every, JobOptions options) {
        return openJob(name, "every", every, options);
    }

    /** Names a job whose periods begin at the times of a cron expression, such as {@code 0 2 * * MON-FRI}, in UTC. */
    public Job cronJob(String name, String cron) {
        return cronJob(name, cron, new JobOptions());
    }

    /** Names a job whose periods begin at the times of a cron expression, in {@link JobOptions#timeZone}. */
    public Job cronJob(String name, String cron, JobOptions options) {
        return openJob(name, "cron", cron, options);
    }

    private Job openJob(String name, String kind, Object periods, JobOptions options) {
        return new Job(name, () -> {
            Call call = handle.call("source.job").with("name", name).with(kind, periods).with(options);
            call.join();
            return call.made();
        });
    }

    private Call request(String operation, LockOptions options) {
        return handle.call(operation).with(options).traced();
    }
}
