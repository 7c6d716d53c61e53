package dev.lockstep.bench;

import com.rabbitmq.client.Address;
import com.rabbitmq.client.Channel;
import com.rabbitmq.client.Connection;
import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.MessageProperties;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;

/**
 * RabbitMQ's client on a quorum queue, with publisher confirms and manual acknowledgements.
 *
 * <p>Callers share a channel, so that one confirm can answer many of them.
 */
final class RabbitMqAdapter implements Library.Queue {
    private static final String QUEUE = "bench";

    private final Connection publishing;
    /** Of its own, so that flow control of the publishers does not hold up acknowledgements. */
    private final Connection consuming;

    private final Channel publisher;
    private final ConcurrentSkipListMap<Long, CompletableFuture<Void>> unconfirmed = new ConcurrentSkipListMap<>();

    RabbitMqAdapter(List<String> addresses) throws IOException, TimeoutException {
        var nodes = addresses.stream().map(Address::parseAddress).toList();
        var factory = new ConnectionFactory();
        publishing = factory.newConnection(nodes);
        consuming = factory.newConnection(nodes);
        publisher = publishing.createChannel();
        publisher.queueDeclare(QUEUE, true, false, false, Map.of("x-queue-type", "quorum"));
        publisher.confirmSelect();
        publisher.addConfirmListener(
                (tag, multiple) -> settle(tag, multiple, it -> it.complete(null)),
                (tag, multiple) -> settle(tag, multiple, it -> it.completeExceptionally(new IOException("nacked"))));
    }

    @Override
    public void publish(byte[] body) throws IOException {
        send(body).join();
    }

    @Override
    public void consume(int prefetch, Runnable handler) throws IOException {
        var channel = consuming.createChannel();
        channel.basicQos(prefetch);
        channel.basicConsume(
                QUEUE,
                false,
                (_, delivery) -> {
                    handler.run();
                    channel.basicAck(delivery.getEnvelope().getDeliveryTag(), false);
                },
                _ -> {});
    }

    @Override
    public void close() throws IOException {
        publishing.close();
        consuming.close();
    }

    private synchronized CompletableFuture<Void> send(byte[] body) throws IOException {
        var confirm = new CompletableFuture<Void>();
        unconfirmed.put(publisher.getNextPublishSeqNo(), confirm);
        publisher.basicPublish("", QUEUE, MessageProperties.MINIMAL_PERSISTENT_BASIC, body);
        return confirm;
    }

    private void settle(long tag, boolean multiple, Consumer<CompletableFuture<Void>> outcome) {
        var settled = unconfirmed.subMap(multiple ? 0 : tag, true, tag, true).values();
        settled.forEach(outcome);
        settled.clear();
    }
}
