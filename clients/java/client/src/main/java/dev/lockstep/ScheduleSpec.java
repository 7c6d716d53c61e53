package dev.lockstep;

import java.time.ZoneId;
import java.util.Map;

/** What a schedule publishes, and when. Its message has no delay and no id. Each method returns a changed copy. */
public final class ScheduleSpec extends Options {
    private ScheduleSpec(Map<String, Object> fields) {
        super(fields);
    }

    /** Publishes to a queue at the times of a cron expression, such as {@code 0 2 * * MON-FRI}. */
    public static ScheduleSpec toQueue(String queue, String cron, Message message) {
        return new ScheduleSpec(Map.of("queue", queue, "cron", cron, "message", message.fields));
    }

    /** As {@link #toQueue}, to a topic. */
    public static ScheduleSpec toTopic(String topic, String cron, Message message) {
        return new ScheduleSpec(Map.of("topic", topic, "cron", cron, "message", message.fields));
    }

    /** The time zone of the cron expression: a region such as {@code Europe/Berlin}. The default is UTC. */
    public ScheduleSpec timeZone(ZoneId zone) {
        return new ScheduleSpec(with("timeZone", zone));
    }

    /** How many missed times before the latest are still published, oldest first: 100 by default. */
    public ScheduleSpec catchUp(int times) {
        return new ScheduleSpec(with("catchUp", times));
    }
}
