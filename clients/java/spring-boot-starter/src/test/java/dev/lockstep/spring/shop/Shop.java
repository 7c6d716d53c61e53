package dev.lockstep.spring.shop;

import dev.lockstep.LockstepClient;
import dev.lockstep.spring.FencedLock;
import dev.lockstep.spring.LockstepLockRegistry;
import java.io.Serializable;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.context.annotation.Import;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** An application that uses all of the starter. Its instances share the static fields, as they would a database. */
@SpringBootConfiguration
@EnableAutoConfiguration
@EnableCaching
@Import({Shop.Orders.class, Shop.Prices.class})
class Shop {
    static final AtomicInteger INSIDE = new AtomicInteger();
    static final List<Long> TOKENS = new CopyOnWriteArrayList<>();
    static final List<String> LOADS = new CopyOnWriteArrayList<>();

    record Price(String item, List<Integer> cents, Instant since) implements Serializable {}

    @RestController
    static class Orders {
        private final LockstepLockRegistry locks;
        private final LockstepClient client;

        Orders(LockstepLockRegistry locks, LockstepClient client) {
            this.locks = locks;
            this.client = client;
        }

        /** Answers how many requests were inside the lock. */
        @PostMapping("/orders/{id}")
        int ship(@PathVariable String id) throws InterruptedException {
            FencedLock lock = locks.obtain("orders/" + id);
            lock.lock();
            try {
                INSIDE.incrementAndGet();
                locks.executeLocked("orders/" + id, () -> TOKENS.add(lock.token()));
                // A round trip, during which another request would get in if it could.
                client.getLock("orders/" + id);
                return INSIDE.getAndDecrement();
            } finally {
                lock.unlock();
            }
        }
    }

    static class Prices {
        @Cacheable(cacheNames = "prices", sync = true)
        Price price(String item) {
            LOADS.add(item);
            if (item.equals("broken")) {
                throw new ArithmeticException("no price");
            }
            return item.equals("unknown") ? null : new Price(item, List.of(250), Instant.EPOCH);
        }

        @CacheEvict(cacheNames = "prices", allEntries = true)
        void forget() {}
    }
}
