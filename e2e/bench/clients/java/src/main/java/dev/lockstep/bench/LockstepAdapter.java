package dev.lockstep.bench;

import dev.lockstep.CacheEntry;
import dev.lockstep.LockstepClient;
import dev.lockstep.Message;
import dev.lockstep.MessageProducer;
import dev.lockstep.MessageQueue;
import java.util.List;

/** Lockstep's Java client with its defaults, and without a near cache. */
final class LockstepAdapter implements Library.Locks, Library.Cache, Library.Queue {
    private static final String NAME = "bench";

    private final LockstepClient client;
    private final dev.lockstep.Cache cache;
    private final MessageQueue queue;
    private final MessageProducer producer;

    LockstepAdapter(List<String> addresses) {
        client = LockstepClient.connect(addresses.toArray(String[]::new));
        cache = client.cache(NAME).declare();
        queue = client.queue(NAME).declare();
        producer = queue.producer();
    }

    @Override
    public void lockAndRelease(String name) throws InterruptedException {
        client.lock(name).close();
    }

    @Override
    public byte[] get(String key) {
        return cache.get(key).map(CacheEntry::value).orElse(null);
    }

    @Override
    public void put(String key, byte[] value) {
        cache.put(key, value);
    }

    @Override
    public void publish(byte[] body) {
        producer.publish(Message.of(body));
    }

    @Override
    public void consume(int prefetch, Runnable handler) {
        queue.work(prefetch, Thread.ofVirtual().factory(), _ -> handler.run());
    }

    @Override
    public void close() {
        client.close();
    }
}
