package dev.lockstep;

import java.time.Duration;
import java.time.Instant;

/** The right to run one period of a job. If it is closed without {@link #complete}, the period stays due. */
public final class JobRun extends Hold {
    JobRun(Handle handle, Object grant) {
        super(handle, grant);
    }

    /** When the period starts. A period can be run twice, so use this as an idempotency key. */
    public Instant start() {
        return grant().instant("start").orElseThrow();
    }

    /** The time from its start to that of the next period. */
    public Duration length() {
        return grant().duration("length").orElseThrow();
    }

    /** How many earlier periods were skipped, because they were beyond {@link JobOptions#catchUp}. */
    public long skipped() {
        return grant().number("skipped");
    }

    /** Records that the period is done, and releases the run. Throws as {@link #close} does if it was lost. */
    public void complete() {
        if (!end("hold.complete")) {
            throw new ClosedException("this run was completed or closed before");
        }
    }
}
