package dev.lockstep.spring.shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import dev.lockstep.HeldLock;
import dev.lockstep.LockstepClient;
import dev.lockstep.SessionLostException;
import dev.lockstep.junit.DevNode;
import dev.lockstep.junit.LockstepExtension;
import dev.lockstep.spring.FencedLock;
import dev.lockstep.spring.LockstepLockRegistry;
import java.io.File;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.SpringApplication;
import org.springframework.cache.Cache;
import org.springframework.cache.CacheManager;
import org.springframework.context.ConfigurableApplicationContext;

/** Two instances of a web application on one node. */
@ExtendWith(LockstepExtension.class)
class ShopTest {
    private static final int REQUESTS = 300;

    private static List<ConfigurableApplicationContext> instances;

    @BeforeAll
    static void start(DevNode node) {
        instances = Stream.of(false, true).map(isVirtual -> SpringApplication.run(Shop.class,
                "--lockstep.endpoints=" + node.clientAddress(), "--lockstep.cache.ttls.prices=1h",
                "--lockstep.cache.near-cache=1MB", "--server.address=127.0.0.1", "--server.port=0",
                "--spring.threads.virtual.enabled=" + isVirtual, "--logging.level.root=warn",
                "--spring.main.banner-mode=off")).toList();
    }

    @AfterAll
    static void stop() {
        instances.forEach(ConfigurableApplicationContext::close);
    }

    @Test
    void threeHundredRequestsAtOnceAreNeverTwoInsideOneLock(LockstepClient client) throws Exception {
        try (HttpClient http = HttpClient.newBuilder().proxy(HttpClient.Builder.NO_PROXY).build()) {
            List<CompletableFuture<HttpResponse<String>>> answers;
            try (HeldLock gate = client.lock("orders/42")) {
                answers = IntStream.range(0, REQUESTS).mapToObj(at -> {
                    String port = instances.get(at % 2).getEnvironment().getProperty("local.server.port");
                    HttpRequest request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + "/orders/42"))
                            .POST(HttpRequest.BodyPublishers.noBody()).build();
                    return http.sendAsync(request, HttpResponse.BodyHandlers.ofString());
                }).toList();
                await().forever().until(() -> client.getLock(gate.name()).waiterCount() == REQUESTS);
            }
            assertThat(answers).map(answer -> answer.join().body()).containsOnly("1");
        }
        assertThat(Shop.TOKENS).hasSize(REQUESTS).doesNotHaveDuplicates().isSorted();
    }

    @Test
    void aRegistrysLockKeepsTheContractOfLock(DevNode node) throws Exception {
        FencedLock lock = instances.getFirst().getBean(LockstepLockRegistry.class).obtain("contract");
        Thread.currentThread().interrupt();
        lock.lock();
        assertThat(lock.tryLock()).isTrue();
        assertThatThrownBy(lock::lockInterruptibly).isInstanceOf(InterruptedException.class);
        lock.unlock();
        try (ExecutorService other = Executors.newSingleThreadExecutor()) {
            assertThat(other.submit(() -> lock.tryLock(10, TimeUnit.MILLISECONDS)).get()).isFalse();
            assertThatThrownBy(other.submit(lock::unlock)::get).hasCauseInstanceOf(IllegalMonitorStateException.class);
        }

        node.expireLock("contract");
        await().forever().pollInSameThread().until(() -> !lock.isHeldByCurrentThread());
        assertThatThrownBy(lock::lock).isInstanceOf(SessionLostException.class);
        assertThatThrownBy(lock::unlock).isInstanceOf(SessionLostException.class);
        assertThat(lock.tryLock()).isTrue();
        lock.unlock();
    }

    @Test
    void allInstancesShareOneLoadOfEachValue(LockstepClient client) throws Exception {
        List<Shop.Prices> prices = instances.stream().map(it -> it.getBean(Shop.Prices.class)).toList();
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            List<Callable<Shop.Price>> calls = IntStream.range(0, 20)
                    .<Callable<Shop.Price>>mapToObj(at -> () -> prices.get(at % 2).price("tea")).toList();
            assertThat(threads.invokeAll(calls)).map(Future::resultNow)
                    .containsOnly(new Shop.Price("tea", List.of(250), Instant.EPOCH));
        }
        assertThat(prices).map(it -> it.price("unknown")).containsOnlyNulls();
        assertThatThrownBy(() -> prices.getFirst().price("broken")).isInstanceOf(ArithmeticException.class);
        assertThat(client.cache("spring").scan("prices::")).hasSize(2).allMatch(row -> row.ttl().isPresent());

        prices.getFirst().forget();
        prices.getLast().price("tea");
        client.cache("spring").put("prices::tea", "what no version can read");
        prices.forEach(it -> it.price("tea"));
        assertThat(Shop.LOADS).containsExactly("tea", "unknown", "broken", "tea", "tea");
    }

    @Test
    void onlyTrustedClassesAreRead() {
        Cache cache = instances.getFirst().getBean(CacheManager.class).getCache("classes");
        Map<String, Object> trusted = new HashMap<>(Map.of("id", UUID.randomUUID(), "empty", new ArrayList<>()));
        cache.put("trusted", trusted);
        cache.put("untrusted", new ArrayList<>(List.of(new File("anything"))));
        assertThat(cache.get("untrusted")).isNull();
        assertThat(cache.putIfAbsent("untrusted", "replaced")).isNull();
        assertThat(cache.putIfAbsent("trusted", "ignored").get()).isEqualTo(trusted);
        assertThat(cache.retrieve("untrusted").join()).extracting(it -> ((Cache.ValueWrapper) it).get())
                .isEqualTo("replaced");
        assertThatThrownBy(() -> cache.get(new Object())).hasMessageContaining("toString");
    }
}
