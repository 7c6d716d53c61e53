package dev.lockstep;

import java.time.Duration;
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

    /** How many missed periods are run, oldest first: 100 by default. */
    public JobOptions catchUp(int periods) {
        return new JobOptions(with("catchUp", periods));
    }

    /** Has the cluster take a run back after this time. */
    public JobOptions maxHold(Duration limit) {
        return new JobOptions(with("maxHold", limit));
    }
}
