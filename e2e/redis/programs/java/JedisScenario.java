package programs;

import java.net.URI;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.csc.CacheConfig;
import redis.clients.jedis.util.JedisURIHelper;

/** Uses Jedis's client-side cache as its manual does. */
final class JedisScenario {
    private JedisScenario() {}

    static void run(String url) throws InterruptedException {
        var uri = URI.create(url);
        var config = DefaultJedisClientConfig.builder(uri)
                .resp3()
                .socketTimeoutMillis(Checks.LIMIT_MS)
                .build();
        var address = JedisURIHelper.getHostAndPort(uri);
        var cache = CacheConfig.builder().maxSize(100).build();
        try (var writer = RedisClient.builder()
                        .hostAndPort(address)
                        .clientConfig(config)
                        .build();
                var reader = RedisClient.builder()
                        .hostAndPort(address)
                        .clientConfig(config)
                        .cacheConfig(cache)
                        .build()) {
            for (var value : new String[] {"old", "new"}) {
                writer.set("greeting", value);
                Checks.until("the reader sees " + value, () -> value.equals(reader.get("greeting")));
                long hits = reader.getCache().getStats().getHitCount();
                Checks.until(
                        "its cache answers",
                        () -> value.equals(reader.get("greeting"))
                                && reader.getCache().getStats().getHitCount() > hits);
            }
        }
    }
}
