package programs;

import static java.nio.charset.StandardCharsets.UTF_8;
import static programs.Checks.equal;
import static programs.Checks.next;
import static programs.Checks.until;

import io.lettuce.core.RedisURI;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.data.annotation.Id;
import org.springframework.data.redis.cache.RedisCacheManager;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.RedisHash;
import org.springframework.data.redis.core.RedisKeyValueAdapter.EnableKeyspaceEvents;
import org.springframework.data.redis.core.RedisOperations;
import org.springframework.data.redis.core.SessionCallback;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.core.TimeToLive;
import org.springframework.data.redis.core.index.Indexed;
import org.springframework.data.redis.core.script.RedisScript;
import org.springframework.data.redis.listener.ChannelTopic;
import org.springframework.data.redis.listener.RedisMessageListenerContainer;
import org.springframework.data.redis.repository.configuration.EnableRedisRepositories;
import org.springframework.data.repository.ListCrudRepository;

/** Uses Spring Data Redis on Lettuce, with its default settings. */
final class SpringDataScenario {
    private SpringDataScenario() {}

    @RedisHash("orders")
    record Order(
            @Id String id,
            @Indexed String customer,
            @TimeToLive Long seconds) {}

    interface Orders extends ListCrudRepository<Order, String> {
        List<Order> findByCustomer(String customer);
    }

    /** Each call that misses the cache gives a new price. */
    static class Prices {
        private final AtomicInteger calls = new AtomicInteger();

        @Cacheable("prices")
        public int of(String item) {
            return calls.incrementAndGet();
        }

        @CacheEvict(cacheNames = "prices", allEntries = true)
        public void forget() {}
    }

    @Configuration(proxyBeanMethods = false)
    @EnableCaching
    @EnableRedisRepositories(considerNestedRepositories = true, enableKeyspaceEvents = EnableKeyspaceEvents.ON_STARTUP)
    static class Application {
        @Bean
        StringRedisTemplate redisTemplate(RedisConnectionFactory connections) {
            return new StringRedisTemplate(connections);
        }

        @Bean
        RedisCacheManager cacheManager(RedisConnectionFactory connections) {
            return RedisCacheManager.create(connections);
        }

        @Bean
        RedisMessageListenerContainer listeners(RedisConnectionFactory connections) {
            var container = new RedisMessageListenerContainer();
            container.setConnectionFactory(connections);
            return container;
        }
    }

    /** Starts these beans with a connection factory. */
    static AnnotationConfigApplicationContext start(String url, Class<?>... beans) {
        var uri = RedisURI.create(url);
        var client = LettuceClientConfiguration.builder().apply(uri).build();
        var context = new AnnotationConfigApplicationContext();
        context.registerBean(
                LettuceConnectionFactory.class,
                () -> new LettuceConnectionFactory(LettuceConnectionFactory.createRedisConfiguration(uri), client));
        context.register(beans);
        context.refresh();
        return context;
    }

    static void run(String url) throws Exception {
        try (var context = start(url, Application.class, Prices.class)) {
            var redis = context.getBean(StringRedisTemplate.class);
            var orders = context.getBean(Orders.class);
            template(redis);
            cache(context.getBean(Prices.class));
            repository(orders, redis);

            var heard = new LinkedBlockingQueue<String>();
            context.getBean(RedisMessageListenerContainer.class)
                    .addMessageListener(
                            (message, _) -> heard.add(new String(message.getBody(), UTF_8)), ChannelTopic.of("news"));
            redis.convertAndSend("news", "first");
            next("first", heard);

            var list = redis.boundListOps("list");
            Workload.run(
                    new Workload("template", list::rightPush, () -> list.range(0, -1)),
                    new Workload(
                            "repository",
                            number -> orders.save(new Order(number, "bob", null)),
                            () -> orders.findByCustomer("bob").stream()
                                    .map(Order::id)
                                    .toList()),
                    Workload.ofMessages("messages", number -> redis.convertAndSend("news", number), heard));
        }
    }

    private static void template(StringRedisTemplate redis) {
        equal(true, redis.opsForValue().setIfAbsent("greeting", "hello", Duration.ofHours(1)));
        redis.opsForHash().putAll("user", Map.of("name", "Ann"));
        equal(Map.of("name", "Ann"), redis.opsForHash().entries("user"));
        equal(1.5, redis.opsForZSet().incrementScore("scores", "ann", 1.5));
        var script = RedisScript.of("return redis.call('incrby', KEYS[1], ARGV[1])", Long.class);
        equal(5L, redis.execute(script, List.of("count"), "5"));
        // Inside a callback, the template uses the callback's connection.
        equal(List.of(6L, "hello"), redis.execute(new SessionCallback<List<Object>>() {
            @Override
            public <K, V> List<Object> execute(RedisOperations<K, V> operations) {
                redis.watch("count");
                redis.multi();
                redis.opsForValue().increment("count");
                redis.opsForValue().get("greeting");
                return redis.exec();
            }
        }));
        equal(List.of(7L, 8L), redis.executePipelined(new SessionCallback<Void>() {
            @Override
            public <K, V> Void execute(RedisOperations<K, V> operations) {
                redis.opsForValue().increment("count");
                redis.opsForValue().increment("count");
                return null;
            }
        }));
        // Spring Boot's health indicator asks for this.
        equal(
                true,
                redis.execute(connection -> connection.serverCommands().info("server"), true)
                        .containsKey("redis_version"));
    }

    /** The cache manager writes in the background. */
    private static void cache(Prices prices) throws InterruptedException {
        until("the cache answers", () -> prices.of("pen") == prices.of("pen"));
        int cached = prices.of("pen");
        prices.forget();
        until("the cache is emptied", () -> prices.of("pen") != cached);
    }

    private static void repository(Orders orders, StringRedisTemplate redis) throws InterruptedException {
        orders.save(new Order("a", "ann", null));
        orders.save(new Order("a", "amy", null));
        equal(Optional.of("amy"), orders.findById("a").map(Order::customer));
        equal(List.of(), orders.findByCustomer("ann"));
        equal(1, orders.findByCustomer("amy").size());
        orders.deleteById("a");
        equal(0L, orders.count());
        orders.save(new Order("b", "ann", 5L));
        until("a keyspace notification has cleaned the index", () -> !redis.hasKey("orders:customer:ann"));
    }
}
