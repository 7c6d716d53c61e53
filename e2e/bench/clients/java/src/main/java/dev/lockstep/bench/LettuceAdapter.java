package dev.lockstep.bench;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.api.sync.RedisCommands;
import io.lettuce.core.codec.ByteArrayCodec;
import io.lettuce.core.codec.RedisCodec;
import io.lettuce.core.codec.StringCodec;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;

/** Lettuce, with one shared connection to each node. Calls take them in turn, as behind a Service. */
final class LettuceAdapter implements Library.Cache {
    private final RedisClient client = RedisClient.create();
    private final List<RedisCommands<String, byte[]>> nodes;
    private final AtomicInteger calls = new AtomicInteger();

    LettuceAdapter(List<String> addresses) {
        var codec = RedisCodec.of(StringCodec.ASCII, ByteArrayCodec.INSTANCE);
        nodes = addresses.stream()
                .map(address -> RedisURI.create("redis://" + address))
                .map(uri -> client.connect(codec, uri).sync())
                .toList();
    }

    @Override
    public byte[] get(String key) {
        return next().get(key);
    }

    @Override
    public void put(String key, byte[] value) {
        next().set(key, value);
    }

    @Override
    public void close() {
        client.close();
    }

    private RedisCommands<String, byte[]> next() {
        return nodes.get(Math.floorMod(calls.getAndIncrement(), nodes.size()));
    }
}
