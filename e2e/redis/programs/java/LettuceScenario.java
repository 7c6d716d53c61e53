package programs;

import static programs.Checks.equal;
import static programs.Checks.next;

import io.lettuce.core.Consumer;
import io.lettuce.core.RedisClient;
import io.lettuce.core.ScanIterator;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.SetArgs;
import io.lettuce.core.XGroupCreateArgs;
import io.lettuce.core.XReadArgs.StreamOffset;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.api.sync.RedisCommands;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Uses Lettuce with its default settings. */
final class LettuceScenario {
    private LettuceScenario() {}

    static void run(String url) throws Exception {
        try (var client = RedisClient.create(url)) {
            var connection = client.connect();
            var redis = connection.sync();
            commands(connection, client.connect());
            streams(redis);

            var transactions = client.connect().sync();
            transactions.watch("greeting");
            redis.set("greeting", "changed");
            equal(false, addTwice(transactions, "discarded"));
            equal(0L, redis.exists("left", "right"));

            var heard = new LinkedBlockingQueue<String>();
            var subscriber = client.connectPubSub();
            subscriber.addListener(new RedisPubSubAdapter<>() {
                @Override
                public void message(String channel, String message) {
                    heard.add(message);
                }
            });
            subscriber.sync().subscribe("news");
            equal(1L, redis.publish("news", "first"));
            next("first", heard);

            Workload.run(
                    new Workload("commands", number -> redis.hset("hash", number, "x"), () -> redis.hkeys("hash")),
                    new Workload(
                            "pipelines", number -> pipeline(connection, number), () -> redis.sinter("a", "b", "c")),
                    new Workload(
                            "transactions",
                            number -> equal(true, addTwice(transactions, number)),
                            () -> redis.sinter("left", "right")),
                    Workload.ofMessages("messages", number -> redis.publish("news", number), heard));
        }
    }

    private static void commands(
            StatefulRedisConnection<String, String> connection, StatefulRedisConnection<String, String> waiter)
            throws Exception {
        var redis = connection.sync();
        equal("OK", redis.set("greeting", "hello", SetArgs.Builder.nx().ex(600)));
        equal("hello", connection.async().get("greeting").get());
        equal(1L, redis.zadd("scores", 1.5, "ann"));
        equal(1.5, redis.zrangeWithScores("scores", 0, -1).getFirst().getScore());
        equal(Set.of("greeting", "scores"), ScanIterator.scan(redis).stream().collect(Collectors.toSet()));
        var script = redis.scriptLoad("return redis.call('incrby', KEYS[1], ARGV[1])");
        equal(5L, redis.evalsha(script, ScriptOutputType.INTEGER, new String[] {"count"}, "5"));
        var popped = waiter.async().blpop(0, "jobs");
        redis.rpush("jobs", "job");
        equal("job", popped.get().getValue());
    }

    // Lettuce takes the offsets as generic varargs.
    @SuppressWarnings("unchecked")
    private static void streams(RedisCommands<String, String> redis) {
        redis.xgroupCreate(StreamOffset.latest("events"), "group", XGroupCreateArgs.Builder.mkstream());
        var id = redis.xadd("events", Map.of("kind", "paid"));
        var entries = redis.xreadgroup(Consumer.from("group", "one"), StreamOffset.lastConsumed("events"));
        equal(Map.of("kind", "paid"), entries.getFirst().getBody());
        equal(1L, redis.xpending("events", "group").getCount());
        equal(1L, redis.xack("events", "group", id));
    }

    /** It flushes automatically, because Lettuce ignores a manual flush while it reconnects. */
    private static void pipeline(StatefulRedisConnection<String, String> connection, String number) throws Exception {
        var replies = Stream.of("a", "b", "c")
                .map(key -> connection.async().sadd(key, number))
                .toList();
        for (var reply : replies) {
            reply.get();
        }
    }

    private static boolean addTwice(RedisCommands<String, String> redis, String number) {
        redis.multi();
        redis.sadd("left", number);
        redis.sadd("right", number);
        return !redis.exec().wasDiscarded();
    }
}
