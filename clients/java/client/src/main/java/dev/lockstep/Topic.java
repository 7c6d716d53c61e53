package dev.lockstep;

import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** A topic by its name. It copies each message into the queues that subscribe to it. */
public final class Topic {
    private final Handle client;
    private final String name;

    Topic(Handle client, String name) {
        this.client = client;
        this.name = name;
    }

    /** Its name. */
    public String name() {
        return name;
    }

    /** Creates the topic, unless it exists. */
    public Topic create() {
        call("client.createTopic").execute();
        return this;
    }

    /** Deletes the topic. Its queues stay. */
    public void delete() {
        call("client.deleteTopic").execute();
    }

    /** Has a queue get all messages from now on. */
    public void subscribe(String queue) {
        subscribe(queue, Map.of());
    }

    /** Has a queue get the messages that have all of these headers. */
    public void subscribe(String queue, Map<String, String> filter) {
        call("client.subscribe").with("queue", queue).with("filter", new HashMap<>(filter)).execute();
    }

    /** Ends a queue's subscription, if it has one. */
    public void unsubscribe(String queue) {
        call("client.unsubscribe").with("queue", queue).execute();
    }

    /** Lists its subscriptions. */
    public List<Subscription> subscriptions() {
        return Fields.list(call("client.subscriptions").execute(), item -> {
            Fields it = (Fields) item;
            return new Subscription(it.text("queue"), it.texts("filter"), it.flag("suspended"));
        });
    }

    /** Makes a producer. Keep it, and share it among threads. */
    public MessageProducer producer() {
        return new MessageProducer(call("client.producer").with("topic", true), name);
    }

    private Call call(String operation) {
        return client.call(operation).with("name", name);
    }

    /** A queue that gets the messages with all headers of the filter. */
    public record Subscription(String queue, Map<String, String> filter, boolean suspended) {}
}
