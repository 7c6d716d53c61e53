package dev.lockstep.conformance;

import static dev.lockstep.conformance.Step.act;
import static dev.lockstep.testing.Waiting.background;

import dev.lockstep.Delivery;
import dev.lockstep.LockstepClient;
import dev.lockstep.Message;
import dev.lockstep.MessageConsumer;
import dev.lockstep.MessageProducer;
import dev.lockstep.MessageQueue;
import dev.lockstep.Published;
import dev.lockstep.QueueDepth;
import dev.lockstep.QueueSettings;
import dev.lockstep.Schedule;
import dev.lockstep.ScheduleInfo;
import dev.lockstep.ScheduleSpec;
import dev.lockstep.Topic;
import dev.lockstep.Worker;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** The operations on queues, topics and schedules. */
final class QueueSteps {
    private final LockstepClient client;
    private final MessageQueue queue;
    private final Topic topic;
    private final Schedule schedule;
    private final MessageProducer producer;

    QueueSteps(LockstepClient client, String scope) {
        this.client = client;
        queue = client.queue(scope);
        topic = client.topic(scope);
        schedule = client.schedule(scope);
        producer = queue.producer();
    }

    Object run(Step step) throws Exception {
        return switch (step.operation()) {
            case "create_queue" -> act(() -> queue.create(settings(step)));
            case "publish" -> act(() -> producer.publish(message(step, step.text("value"))));
            case "publish_all" -> act(() -> sendAll(producer, step));
            case "publish_and_close" -> act(() -> awaitAll(Stream.generate(() -> background(() -> {
                try (MessageProducer once = queue.producer()) {
                    return once.publish(step.text("value"));
                }
            })).limit(step.number("size")).toList()));
            case "consumer" -> step.keep(queue.consumer(step.number("size")));
            case "drop" -> act(step.on(MessageConsumer.class)::stop);
            case "receive" -> {
                Delivery delivery = step.on(MessageConsumer.class).receive();
                step.keep(delivery);
                yield Map.of("value", delivery.text(), "attempts", delivery.attempts());
            }
            case "ack" -> act(step.on(Delivery.class)::ack);
            case "nack" -> act(() -> step.on(Delivery.class).nack(Duration.ZERO, null));
            case "reject" -> act(() -> step.on(Delivery.class).reject(null));
            case "depth" -> {
                QueueDepth it = queue.depth();
                yield Map.of("ready", it.ready(), "delayed", it.delayed(),
                        "in_flight", it.inFlight(), "dead", it.dead());
            }
            case "deliverable" -> queue.depth().deliverable();
            case "redrive" -> act(queue::redrive);
            case "cancel_delayed" -> queue.cancelDelayed(step.text("id"));
            case "delete_queue" -> act(queue::delete);
            case "follow_up" ->
                act(() -> step.on(Delivery.class).setFollowUp(step.name(), Message.of(step.text("value"))));
            case "work" -> work(step);
            case "create_topic" -> act(topic::create);
            case "delete_topic" -> act(topic::delete);
            case "create_subscriber" -> act(() -> client.queue(step.name()).create(settings(step)));
            case "delete_subscriber" -> act(client.queue(step.name())::delete);
            case "subscribe" -> act(() -> topic.subscribe(step.name(), step.headers()));
            case "unsubscribe" -> act(() -> topic.unsubscribe(step.name()));
            case "subscriptions" -> topic.subscriptions().stream().collect(
                    Collectors.toMap(it -> it.queue().substring(step.scoped("").length()), Topic.Subscription::filter));
            case "publish_to_topic" -> {
                try (MessageProducer toTopic = topic.producer()) {
                    yield act(() -> sendAll(toTopic, step));
                }
            }
            case "subscriber_depth" -> client.queue(step.name()).depth().ready();
            case "drain_subscriber" -> drain(step);
            default -> onSchedule(step);
        };
    }

    private Object onSchedule(Step step) throws Exception {
        return switch (step.operation()) {
            case "put_schedule" -> act(() -> schedule.put(ScheduleSpec
                    .toQueue(queue.name(), step.text("cron"), Message.of(step.text("value")))
                    .timeZone(step.timeZone())));
            case "get_schedule" -> {
                ScheduleInfo it = schedule.get();
                yield Map.of("cron", it.cron(), "time_zone", it.timeZone(), "paused", it.paused());
            }
            case "pause_schedule" -> act(schedule::pause);
            case "resume_schedule" -> act(schedule::resume);
            case "delete_schedule" -> act(schedule::delete);
            default -> Step.UNKNOWN;
        };
    }

    private boolean work(Step step) throws Exception {
        List<Long> tries = new ArrayList<>();
        CompletableFuture<Duration> taken = new CompletableFuture<>();
        try (Worker _ = queue.work(1, delivery -> {
            tries.add(System.nanoTime());
            if (tries.size() <= step.number("size")) {
                throw new IllegalStateException("as the case wants");
            }
            taken.complete(Duration.ofNanos(tries.getLast() - tries.getFirst()));
        })) {
            return taken.get().compareTo(step.millis("delay_ms")) >= 0;
        }
    }

    private static QueueSettings settings(Step step) {
        QueueSettings it = new QueueSettings().partitions(1).singleActiveConsumer(step.flag("single_active"))
                .minBackoff(step.millis("min_backoff_ms")).maxBackoff(step.millis("max_backoff_ms"))
                .attemptTimeout(step.millis("attempt_timeout_ms"))
                .deadLettersBlockKey(step.flag("dead_letters_block_key"))
                .deletionProtection(step.flag("deletion_protection"));
        it = step.json().has("max_bytes") ? it.maxBytes(step.number("max_bytes")) : it;
        return step.json().has("max_deliveries") ? it.maxDeliveries(step.number("max_deliveries")) : it;
    }

    private static Message message(Step step, String value) {
        Message message = Message.of(value).key(step.text("key")).id(step.text("id")).delay(step.millis("delay_ms"))
                .priority(step.json().path("priority").asInt(0));
        for (var header : step.headers().entrySet()) {
            message = message.header(header.getKey(), header.getValue());
        }
        return message;
    }

    private static void sendAll(MessageProducer producer, Step step) throws Exception {
        awaitAll(step.texts("values").stream().map(value -> producer.send(message(step, value))).toList());
    }

    private static void awaitAll(List<? extends Future<Published>> sent) throws Exception {
        try {
            for (Future<Published> each : sent) {
                each.get();
            }
        } catch (ExecutionException e) {
            throw (Exception) e.getCause();
        }
    }

    private List<String> drain(Step step) throws InterruptedException {
        List<String> values = new ArrayList<>();
        try (MessageConsumer consumer = client.queue(step.name()).consumer(1)) {
            while (values.size() < step.number("size")) {
                Delivery delivery = consumer.receive();
                values.add(delivery.text());
                delivery.ack();
            }
        }
        return values;
    }
}
