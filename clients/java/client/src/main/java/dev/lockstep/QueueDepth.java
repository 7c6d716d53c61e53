package dev.lockstep;

import java.time.Duration;

/**
 * How many messages a queue has in each state, their bytes, its consumers, and the age of its oldest message.
 * {@code deliverable} counts those of the ready ones that consumers could get now: scale workers by it.
 */
public record QueueDepth(long ready, long deliverable, long delayed, long inFlight, long dead, long bytes,
        long consumers, Duration oldest) {
    static QueueDepth read(Fields it) {
        return new QueueDepth(it.number("ready"), it.number("deliverable"), it.number("delayed"), it.number("inFlight"),
                it.number("dead"), it.number("bytes"), it.number("consumers"),
                it.duration("oldest").orElse(Duration.ZERO));
    }
}
