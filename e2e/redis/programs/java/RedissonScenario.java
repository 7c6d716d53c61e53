package programs;

import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static programs.Checks.LIMIT_MS;
import static programs.Checks.equal;
import static programs.Checks.next;
import static programs.Checks.until;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import org.redisson.Redisson;
import org.redisson.api.BatchOptions;
import org.redisson.api.BatchOptions.ExecutionMode;
import org.redisson.api.RLock;
import org.redisson.api.RateType;
import org.redisson.api.RedissonClient;
import org.redisson.api.TransactionOptions;
import org.redisson.api.map.event.EntryExpiredListener;
import org.redisson.api.options.LocalCachedMapOptions;
import org.redisson.config.Config;

/** Uses Redisson with the timeout that the manual asks for. Two clients stand for two instances of a service. */
final class RedissonScenario {
    private final RedissonClient one;
    private final RedissonClient other;
    private final AtomicInteger insideLock = new AtomicInteger();

    private RedissonScenario(String url) {
        var config = new Config();
        config.useSingleServer().setAddress(url).setTimeout(15_000);
        one = Redisson.create(config);
        other = Redisson.create(config);
    }

    static void run(String url) throws Exception {
        var scenario = new RedissonScenario(url);
        scenario.locks();
        scenario.limits();
        scenario.maps();
        scenario.batches();
        scenario.workloads();
        scenario.one.shutdown();
        scenario.other.shutdown();
    }

    private void locks() throws Exception {
        handOver(one.getLock("lock"), other.getLock("lock"));
        handOver(one.getFairLock("fair"), other.getFairLock("fair"));
        handOver(
                one.getReadWriteLock("shared").readLock(),
                other.getReadWriteLock("shared").writeLock());
        var fenced = one.getFencedLock("fenced");
        long token = fenced.lockAndGetToken();
        fenced.unlock();
        equal(token + 1, fenced.lockAndGetToken());
        fenced.unlock();
    }

    private static void handOver(RLock holder, RLock waiter) throws Exception {
        holder.lock();
        equal(false, waiter.tryLock());
        var acquired = waiter.lockAsync();
        holder.unlock();
        acquired.get(LIMIT_MS, MILLISECONDS);
        equal(false, holder.tryLock());
        waiter.unlock();
    }

    private void limits() throws Exception {
        var semaphore = one.getSemaphore("semaphore");
        semaphore.trySetPermits(2);
        semaphore.acquire(2);
        equal(false, other.getSemaphore("semaphore").tryAcquire());
        var acquired = other.getSemaphore("semaphore").acquireAsync();
        semaphore.release();
        acquired.get(LIMIT_MS, MILLISECONDS);

        var leases = one.getPermitExpirableSemaphore("leases");
        leases.trySetPermits(1);
        leases.acquire(200, MILLISECONDS);
        leases.release(other.getPermitExpirableSemaphore("leases").acquire());

        one.getRateLimiter("rate").trySetRate(RateType.OVERALL, 3, Duration.ofHours(1));
        equal(true, one.getRateLimiter("rate").tryAcquire(2));
        equal(false, other.getRateLimiter("rate").tryAcquire(2));
        equal(1L, other.getRateLimiter("rate").availablePermits());
    }

    private void maps() throws Exception {
        var map = one.<String, Integer>getMap("stock");
        equal(null, map.putIfAbsent("pens", 1));
        equal(3, map.merge("pens", 2, Integer::sum));
        equal(Map.of("pens", 3), Map.copyOf(other.getMap("stock")));

        var expired = new LinkedBlockingQueue<String>();
        var cache = one.<String, String>getMapCache("offers");
        cache.addListener((EntryExpiredListener<String, String>) event -> expired.add(event.getKey()));
        cache.put("brief", "x", 100, MILLISECONDS);
        cache.put("lasting", "y", LIMIT_MS, MILLISECONDS, LIMIT_MS, MILLISECONDS);
        next("brief", expired);
        equal(Map.of("lasting", "y"), cache.readAllMap());

        var withFieldTtls = one.<String, String>getMapCacheNative("native");
        withFieldTtls.put("brief", "x", Duration.ofMillis(100));
        until("the field expires", () -> !withFieldTtls.containsKey("brief"));

        var options = LocalCachedMapOptions.<String, String>name("prices");
        var writer = one.getLocalCachedMap(options);
        var reader = other.getLocalCachedMap(options);
        for (var value : List.of("old", "new")) {
            writer.put("pen", value);
            until("the local cache has " + value, () -> value.equals(reader.get("pen")));
        }
    }

    private void batches() {
        var modes = List.of(ExecutionMode.IN_MEMORY, ExecutionMode.IN_MEMORY_ATOMIC, ExecutionMode.REDIS_WRITE_ATOMIC);
        for (var mode : modes) {
            var batch = one.createBatch(BatchOptions.defaults().executionMode(mode));
            batch.getAtomicLong("count:" + mode).addAndGetAsync(5);
            batch.getMapCache("batched").fastPutAsync(mode.name(), "x");
            equal(List.of(5L, true), batch.execute().getResponses());
        }

        var transaction = one.createTransaction(TransactionOptions.defaults().timeout(LIMIT_MS, MILLISECONDS));
        transaction.getMap("accounts").put("ann", 10);
        equal(null, other.getMap("accounts").get("ann"));
        transaction.commit();
        equal(10, other.getMap("accounts").get("ann"));
    }

    private void workloads() throws Exception {
        var map = one.<String, String>getMap("map");
        var cache = one.<String, String>getMapCache("cache");
        var queue = one.<String>getQueue("queue");
        var heard = new LinkedBlockingQueue<String>();
        other.getTopic("news").addListener(String.class, (_, message) -> heard.add(message));
        var taken = new LinkedBlockingQueue<String>();
        var jobs = other.<String>getBlockingQueue("jobs");
        int subscription = jobs.subscribeOnElements(job -> {
            taken.add(job);
            return CompletableFuture.completedFuture(null);
        });
        // Only its renewals keep it through all the faults.
        var held = one.getLock("held");
        held.lock();
        Workload.run(
                new Workload("maps", number -> map.put(number, "x"), map::readAllKeySet),
                new Workload("map-caches", number -> cache.put(number, "x", 1, HOURS), cache::readAllKeySet),
                new Workload("queues", queue::add, queue::readAll),
                underLock("locks", one),
                underLock("rival-locks", other),
                Workload.ofMessages("topics", one.getTopic("news")::publish, heard),
                Workload.ofMessages("blocking-queues", one.getBlockingQueue("jobs")::add, taken));
        equal(false, other.getLock("held").tryLock());
        held.unlock();
        jobs.unsubscribe(subscription);
    }

    private Workload underLock(String name, RedissonClient client) {
        var lock = client.getLock("contended");
        var written = client.<String>getSet(name);
        Workload.Write write = number -> {
            lock.lock();
            try {
                equal(1, insideLock.incrementAndGet());
                written.add(number);
            } finally {
                insideLock.decrementAndGet();
                // An earlier attempt whose reply was lost may have counted too.
                while (lock.isHeldByCurrentThread()) {
                    lock.unlock();
                }
            }
        };
        return new Workload(name, write, written::readAll);
    }
}
