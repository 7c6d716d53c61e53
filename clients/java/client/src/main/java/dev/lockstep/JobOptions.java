package dev.lockstep;

import java.time.Duration;
import java.time.ZoneId;
import java.util.Map;

/** The settings of a job. Each method returns a changed copy. */
public final class JobOptions extends Options {
    /** The defaults. */
    public JobOptions() {
        this(Map.of());
    }

    private JobOptions(Map<String, Object> fields) {
        super(fields);
    }

    /** Shifts the start of each period from the multiples of its length in Unix time. */
    public JobOptions offset(Duration offset) {
        return new JobOptions(with("offset", offset));
    }

    /** The time zone of a cron expression: a region such as {@code Europe/Berlin}. The default is UTC. */
    public JobOptions timeZone(ZoneId zone) {
        return new JobOptions(with("timeZone", zone));
    }

    /** A new job waits for the next period, instead of running the current one at once. */
    public JobOptions startWithNext() {
        return new JobOptions(with("startWithNext", true));
    }

    /** How many missed periods are run, oldest first: 100 by default. */
    public JobOptions catchUp(int periods) {
        return new JobOptions(with("catchUp", periods));
    }

    /** Has the cluster take a run back after this time. */
    public JobOptions maxHold(Duration limit) {
        return new JobOptions(with("maxHold", limit));
    }
}
