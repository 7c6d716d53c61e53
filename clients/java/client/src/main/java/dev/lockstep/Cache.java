package dev.lockstep;

import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;

/** A namespace of the cache. Keys are strings, stored as UTF-8, and values are bytes. */
public final class Cache {
    /** A TTL with which a key never expires. */
    public static final Duration FOREVER = ChronoUnit.FOREVER.getDuration();

    private static final WriteOptions PLAIN = new WriteOptions();
    /** The namespaces and keys whose loaders are running on this thread. */
    private static final ThreadLocal<Set<List<String>>> LOADING = ThreadLocal.withInitial(HashSet::new);

    private final Handle client;
    private final String namespace;
    private final Handle handle;

    Cache(Handle client, String namespace, Long nearCacheBytes) {
        this.client = client;
        this.namespace = namespace;
        Call open = define("client.cache").with("nearCacheBytes", nearCacheBytes);
        open.join();
        handle = open.made();
        handle.freeWhenUnreachable();
    }

    /** The name of the namespace. */
    public String namespace() {
        return namespace;
    }

    /** Creates the namespace with the default settings, unless one of this name exists. */
    public Cache declare() {
        return declare(new NamespaceSettings());
    }

    /** Creates the namespace, unless one of this name exists. */
    public Cache declare(NamespaceSettings settings) {
        define("client.declareNamespace").with(settings).execute();
        return this;
    }

    /** Creates the namespace, and fails if it exists with other settings. */
    public Cache create(NamespaceSettings settings) {
        define("client.createNamespace").with(settings).execute();
        return this;
    }

    /** Changes the settings that are given, and keeps the others. */
    public void update(NamespaceSettings settings) {
        define("client.updateNamespace").with(settings).execute();
    }

    /** Deletes the namespace with all its keys. */
    public void deleteNamespace() {
        define("client.deleteNamespace").execute();
    }

    /** The same namespace, with up to so many bytes of what is read kept in this process. Make it once, and keep it. */
    public Cache withNearCache(long bytes) {
        return new Cache(client, namespace, bytes);
    }

    /** What the near cache has done so far. */
    public NearCacheStats nearCacheStats() {
        Fields it = (Fields) handle.call("cache.nearStats").join();
        return new NearCacheStats(it.number("hits"), it.number("misses"), it.number("keys"), it.number("bytes"));
    }

    /** Reads a key. */
    public Optional<CacheEntry> get(String key) {
        return CacheEntry.read(call("cache.get", key).execute());
    }

    /** Reads a key without blocking. */
    public CompletableFuture<Optional<CacheEntry>> getAsync(String key) {
        return call("cache.get", key).async(CacheEntry::read);
    }

    /** Reads several keys, each by itself. The result leaves out those without a value. */
    public Map<String, CacheEntry> getMany(Collection<String> keys) {
        List<String> asked = new ArrayList<>(keys);
        List<?> entries = (List<?>) handle.call("cache.getMany").with("keys", asked).execute();
        Map<String, CacheEntry> found = new LinkedHashMap<>();
        for (int at = 0; at < asked.size(); at++) {
            String key = asked.get(at);
            CacheEntry.read(entries.get(at)).ifPresent(entry -> found.put(key, entry));
        }
        return found;
    }

    /** Writes a value. A key that has a TTL keeps it. */
    public WriteResult put(String key, byte[] value) {
        return put(key, value, PLAIN);
    }

    /** Writes text as UTF-8. A key that has a TTL keeps it. */
    public WriteResult put(String key, String value) {
        return put(key, value, PLAIN);
    }

    /** Writes a value, with a TTL, a condition or a fence. */
    public WriteResult put(String key, byte[] value, WriteOptions options) {
        return WriteResult.read(call("cache.put", key).with("value", value).with(options).execute());
    }

    /** Writes text as UTF-8, with a TTL, a condition or a fence. */
    public WriteResult put(String key, String value, WriteOptions options) {
        return WriteResult.read(call("cache.put", key).with("value", value).with(options).execute());
    }

    /** Writes a value without blocking. A write whose future is cancelled may take effect all the same. */
    public CompletableFuture<WriteResult> putAsync(String key, byte[] value, WriteOptions options) {
        return call("cache.put", key).with("value", value).with(options).async(WriteResult::read);
    }

    /** Writes several values, each by itself. */
    public void putMany(Map<String, byte[]> values) {
        Map<String, byte[]> copy = new LinkedHashMap<>(values);
        handle.call("cache.putMany").with("keys", copy.keySet()).with("values", copy.values()).execute();
    }

    /** Deletes a key. False if it had no value. */
    public boolean delete(String key) {
        return delete(key, PLAIN);
    }

    /** Deletes a key if it has a certain version or value, or under a fence, and returns whether it did. */
    public boolean delete(String key, WriteOptions condition) {
        return WriteResult.read(call("cache.delete", key).with(condition).execute()).written();
    }

    /** Deletes a key without blocking. */
    public CompletableFuture<Boolean> deleteAsync(String key) {
        return call("cache.delete", key).async(reply -> WriteResult.read(reply).written());
    }

    /** Adds to a number, which is 0 if the key has no value, and returns the sum. */
    public long increment(String key, long by) {
        return increment(key, by, PLAIN);
    }

    /** As {@link #increment(String, long)}, with a TTL or a fence. */
    public long increment(String key, long by, WriteOptions options) {
        return (Long) call("cache.increment", key).with("by", by).with(options).execute();
    }

    /** Adds to a number without blocking. */
    public CompletableFuture<Long> incrementAsync(String key, long by, WriteOptions options) {
        return call("cache.increment", key).with("by", by).with(options).async(Long.class::cast);
    }

    /** Sets a key's TTL, which may be {@link #FOREVER}. False if it has no value. */
    public boolean touch(String key, Duration ttl) {
        return WriteResult.read(call("cache.touch", key).with("ttl", ttl).execute()).written();
    }

    /** The entries whose keys begin with a prefix. The stream fetches them page by page. */
    public Stream<CacheRow> scan(String prefix) {
        return rows(prefix, false).map(CacheRow::read);
    }

    /** As {@link #scan}, without the values. */
    public Stream<String> keys(String prefix) {
        return rows(prefix, true).map(row -> row.text("key"));
    }

    private Stream<Fields> rows(String prefix, boolean keysOnly) {
        Function<String, Fields> page = token -> (Fields) handle.call("cache.scan")
                .with("prefix", prefix).with("keysOnly", keysOnly).with("pageToken", token).execute();
        UnaryOperator<Fields> next = last -> Optional.ofNullable(last.text("pageToken")).map(page).orElse(null);
        return Stream.iterate(page.apply(null), Objects::nonNull, next)
                .flatMap(fetched -> fetched.each("rows", row -> row).stream());
    }

    /** Reports changes of the keys that begin with a prefix. To miss none, watch first and then scan. */
    public Watch<CacheEvent> watch(String prefix) {
        return Watch.open(handle.call("cache.watch").with("prefix", prefix), it -> switch (it.text("kind")) {
            case "written" -> new CacheEvent.Written(it.text("key"), CacheEntry.read(it).orElseThrow());
            case "deleted" -> new CacheEvent.Deleted(it.text("key"));
            default -> new CacheEvent.Missed();
        });
    }

    /** Begins a transaction. Nothing is sent before {@link Transaction#commit}. */
    public Transaction transaction() {
        return new Transaction(handle);
    }

    /**
     * Reads a key. If it has no value, one caller of all processes runs its loader, on the calling thread, and the
     * others wait for that value. If that loader throws, the callers that waited in this client get an
     * {@link OtherLoaderException}.
     *
     * @param ttl of a loaded value, or null for the namespace's default
     * @return empty if the loader has found nothing
     */
    public <E extends Exception> Optional<byte[]> getOrLoad(String key, Duration ttl, Loader<E> loader) throws E {
        Objects.requireNonNull(loader, "loader");
        List<String> load = Arrays.asList(namespace, key);
        Set<List<String>> loading = LOADING.get();
        if (loading.contains(load)) {
            // A loader that asks for its own key would wait for itself.
            return Optional.ofNullable(loader.load());
        }
        Call begin = call("cache.load", key).with("ttl", ttl);
        Fields found = (Fields) begin.execute();
        if (!found.flag("load")) {
            return Optional.ofNullable(found.bytes("value"));
        }
        Handle turn = begin.made();
        loading.add(load);
        try {
            return Optional.ofNullable((byte[]) turn.call("loader.finish").with("value", loader.load()).join());
        } finally {
            loading.remove(load);
            turn.free();
        }
    }

    private Call define(String operation) {
        return client.call(operation).with("name", namespace);
    }

    private Call call(String operation, String key) {
        return handle.call(operation).with("key", key);
    }

    /**
     * Fetches a missing value from its source.
     *
     * @param <E> what it may throw
     */
    @FunctionalInterface
    public interface Loader<E extends Exception> {
        /** The value, or null if there is none. Nothing is stored then. */
        byte[] load() throws E;
    }

    /** The reads that a near cache has answered and passed on, and the keys and bytes that it has now. */
    public record NearCacheStats(long hits, long misses, long keys, long bytes) {}
}
