package dev.lockstep;

import static dev.lockstep.testing.Waiting.background;
import static dev.lockstep.testing.Waiting.result;
import static dev.lockstep.testing.Waiting.until;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.lockstep.testing.SharedCluster;
import dev.lockstep.testing.Waiting;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The parts of the cache that the conformance suite leaves out. */
@ExtendWith(SharedCluster.class)
class CacheTest {
    @Test
    void oneCallerOfAllClientsLoads(LockstepClient one, LockstepClient other) throws Exception {
        one.cache("loads").declare();
        AtomicInteger loads = new AtomicInteger();
        CountDownLatch begun = new CountDownLatch(20);
        List<Future<Optional<byte[]>>> callers = IntStream.range(0, 20).mapToObj(at -> background(() -> {
            begun.countDown();
            return (at % 2 == 0 ? one : other).cache("loads").getOrLoad("k", null, () -> {
                begun.await();
                return new byte[] {(byte) loads.incrementAndGet()};
            });
        })).toList();
        for (var caller : callers) {
            assertThat(result(caller).orElseThrow()).containsExactly(1);
        }
        assertThat(loads).hasValue(1);
    }

    @Test
    void aLoaderMayFailFindNothingOrAskForItsOwnKey(LockstepClient client) throws Exception {
        Cache cache = client.cache("loaders").declare();
        IOException failure = new IOException("the database is down");
        assertThatThrownBy(() -> cache.getOrLoad("failing", null, () -> {
            throw failure;
        })).isSameAs(failure);
        assertThat(cache.getOrLoad("failing", null, () -> null)).isEmpty();

        Duration ttl = Duration.ofHours(1);
        cache.getOrLoad("own", ttl, () -> cache.getOrLoad("own", ttl, () -> new byte[] {7}).orElseThrow());
        assertThat(cache.scan("")).singleElement().satisfies(row -> {
            assertThat(row.entry().value()).containsExactly(7);
            assertThat(row.ttl().orElseThrow()).isBetween(ttl.dividedBy(2), ttl.plusMinutes(1));
        });
    }

    @Test
    void aNearCacheAnswersAndSeesEveryWrite(LockstepClient reader, LockstepClient writer) throws Exception {
        Cache near = reader.cache("near").declare().withNearCache(1 << 20);
        for (int round = 0; round < 3; round++) {
            String value = "value " + round;
            writer.cache("near").put("k", value);
            long hits = near.nearCacheStats().hits();
            until(true, () -> {
                assertThat(near.get("k").map(CacheEntry::text)).contains(value);
                return near.nearCacheStats().hits() > hits;
            });
        }
    }

    @Test
    void aTransactionCommitsWholeOrNamesItsFailedConditions(LockstepClient client) throws Exception {
        Cache seats = client.cache("seats").declare(new NamespaceSettings().oneShard());
        Transaction booking = seats.transaction().ifAbsent("closed").ifAbsent("7")
                .put("7", "ada").increment("free", -1).get("7");
        Transaction.Result first = booking.commit();
        assertThat(List.of(first.committed(), first.write(0).written(), first.sum(1), first.entry(2).orElseThrow()))
                .isEqualTo(List.of(true, true, -1L, seats.get("7").orElseThrow()));
        assertThat(result(booking.commitAsync()).failedConditions()).containsExactly(1);
        assertThat(seats.increment("free", Long.MIN_VALUE + 1)).isEqualTo(Long.MIN_VALUE);
    }

    @Test
    void aFencedTransactionNeedsItsLock(LockstepClient client) throws Exception {
        Cache cache = client.cache("fenced").declare();
        Transaction counting = cache.transaction().increment("sum", 1);
        try (HeldLock lock = client.lock("fenced")) {
            counting.fence(lock).commit();
        }
        assertThatThrownBy(counting::commit).isInstanceOfSatisfying(
                RefusedException.class, e -> assertThat(e.reason()).isEqualTo("STALE_TOKEN"));
        assertThat(cache.get("sum").map(CacheEntry::text)).contains("1");
    }

    @Test
    void keysKeepEveryCharacterThroughWatchesAndPages(LockstepClient client) throws Exception {
        Cache cache = client.cache("pages").declare();
        // JNI's own strings would change the null character and the one beyond 16 bits.
        String odd = "odd/\0😀";
        try (Watch<CacheEvent> changes = cache.watch("odd/")) {
            cache.put(odd, odd);
            CacheEntry entry = cache.getMany(List.of("absent", odd)).get(odd);
            assertThat(entry.value()).isEqualTo(odd.getBytes(UTF_8));
            assertThat(changes.next(Waiting.LIMIT)).isEqualTo(new CacheEvent.Written(odd, entry));
        }
        Map<String, byte[]> many = IntStream.range(0, 1_100).boxed()
                .collect(Collectors.toMap(at -> "many/" + at, at -> new byte[0]));
        cache.putMany(many);
        assertThat(cache.keys("many/")).containsExactlyInAnyOrderElementsOf(many.keySet());
        assertThat(cache.touch(odd, Cache.FOREVER)).isTrue();
    }
}
