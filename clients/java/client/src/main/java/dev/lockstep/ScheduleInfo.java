package dev.lockstep;

import java.time.Instant;
import java.util.Optional;

/**
 * A schedule, and how far it has come.
 *
 * @param cron its cron expression
 * @param timeZone the name of that expression's time zone
 * @param queue where it publishes, unless that is a topic
 * @param topic where it publishes, unless that is a queue
 * @param paused whether it publishes nothing until it is resumed
 * @param next the oldest time that is not published yet, unless it is paused
 * @param last the latest time that is published
 * @param skipped how many times were too old to catch up on
 * @param error why the last try has failed, if it has. The cluster keeps trying
 */
public record ScheduleInfo(String cron, String timeZone, Optional<String> queue, Optional<String> topic, boolean paused,
        Optional<Instant> next, Optional<Instant> last, long skipped, Optional<String> error) {
    static ScheduleInfo read(Fields it) {
        return new ScheduleInfo(it.text("cron"), it.text("timeZone"), Optional.ofNullable(it.text("queue")),
                Optional.ofNullable(it.text("topic")), it.flag("paused"), it.instant("next"), it.instant("last"),
                it.number("skipped"), Optional.ofNullable(it.text("error")));
    }
}
