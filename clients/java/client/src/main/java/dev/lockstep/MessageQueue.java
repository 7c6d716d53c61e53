package dev.lockstep;

import java.util.Objects;
import java.util.concurrent.ThreadFactory;

/** A queue by its name. */
public final class MessageQueue {
    private final Handle client;
    private final String name;

    MessageQueue(Handle client, String name) {
        this.client = client;
        this.name = name;
    }

    /** Its name. */
    public String name() {
        return name;
    }

    /** Creates the queue with the default settings, unless one of this name exists. */
    public MessageQueue declare() {
        return declare(new QueueSettings());
    }

    /** Creates the queue, unless one of this name exists. */
    public MessageQueue declare(QueueSettings settings) {
        call("client.declareQueue").with(settings).execute();
        return this;
    }

    /** Creates the queue, and fails if it exists with other settings. */
    public MessageQueue create(QueueSettings settings) {
        call("client.createQueue").with(settings).execute();
        return this;
    }

    /** Changes the settings that are given, and keeps the others. */
    public void update(QueueSettings settings) {
        call("client.updateQueue").with(settings).execute();
    }

    /** Deletes the queue with its messages. */
    public void delete() {
        call("client.deleteQueue").execute();
    }

    /** Deletes the queue, and fails if it has messages. */
    public void deleteIfEmpty() {
        call("client.deleteQueue").with("ifEmpty", true).execute();
    }

    /** Counts its messages. */
    public QueueDepth depth() {
        return QueueDepth.read((Fields) call("client.queueDepth").execute());
    }

    /** Drops the messages that wait, and returns their number. */
    public long purge() {
        return (Long) call("client.purgeQueue").execute();
    }

    /** Gives its dead letters another chance, and returns their number. */
    public long redrive() {
        return (Long) call("client.redriveQueue").execute();
    }

    /** Drops the delayed messages that have this {@link Message#id}. False if there is none, or it was due before. */
    public boolean cancelDelayed(String id) {
        return (Boolean) call("client.cancelDelayed").with("id", id).execute();
    }

    /** Makes a producer. Keep it, and share it among threads. */
    public MessageProducer producer() {
        return new MessageProducer(call("client.producer"), name);
    }

    /** Makes a consumer that has at most 16 unsettled messages. */
    public MessageConsumer consumer() {
        return new MessageConsumer(call("client.consumer"));
    }

    /** Makes a consumer that has at most so many unsettled messages. It fetches them before you ask. */
    public MessageConsumer consumer(int concurrency) {
        return new MessageConsumer(call("client.consumer").with("concurrency", concurrency));
    }

    /**
     * Starts so many threads that call the handler for each message. A message is acknowledged when its handler
     * returns. If the handler throws, that is logged, and the message is tried again after the queue's backoff. If
     * the queue has an {@link QueueSettings#attemptTimeout}, a handler is interrupted then, or when its lease is lost.
     * The threads keep the JVM running until the worker or the client is closed.
     */
    public Worker work(int concurrency, Handler<Delivery> handler) {
        return work(concurrency, null, handler);
    }

    /** As {@link #work(int, Handler)}, on threads of your own, such as {@code Thread.ofVirtual().factory()}. */
    public Worker work(int concurrency, ThreadFactory threads, Handler<Delivery> handler) {
        Objects.requireNonNull(handler, "handler");
        MessageConsumer consumer = consumer(concurrency);
        Runnable loop = new ConsumerLoop(name, consumer, handler, client.bridge);
        return Worker.start("queue " + name, concurrency, threads, loop, consumer::drain);
    }

    private Call call(String operation) {
        return client.call(operation).with("name", name);
    }
}
