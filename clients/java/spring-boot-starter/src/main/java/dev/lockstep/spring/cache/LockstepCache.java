package dev.lockstep.spring.cache;

import dev.lockstep.Cache;
import dev.lockstep.CacheEntry;
import dev.lockstep.OtherLoaderException;
import dev.lockstep.WriteOptions;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.atomic.AtomicReference;
import org.springframework.cache.support.AbstractValueAdaptingCache;
import org.springframework.cache.support.NullValue;
import org.springframework.util.ReflectionUtils;

/**
 * One of Spring's caches. Null is stored as no bytes.
 *
 * <p>Invariant: an entry that cannot be read counts as missing, so that a new version of a class needs no flush.
 */
final class LockstepCache extends AbstractValueAdaptingCache {
    private static final System.Logger LOG = System.getLogger("dev.lockstep");
    private static final String SEPARATOR = "::";
    /** Bounds the deletes that are under way while a cache is cleared. */
    private static final int CLEAR_BATCH = 1_000;

    private final String name;
    private final Cache store;
    private final CacheSerializer serializer;
    /** Null for the namespace's default. */
    private final Duration ttl;
    private final WriteOptions write;

    LockstepCache(String name, Cache store, CacheSerializer serializer, Duration ttl) {
        super(true);
        if (name.contains(SEPARATOR) || name.endsWith(":")) {
            throw new IllegalArgumentException("the cache " + name + " could share keys: name it without colons");
        }
        this.name = name;
        this.store = store;
        this.serializer = serializer;
        this.ttl = ttl;
        write = ttl == null ? new WriteOptions().clearTtl() : new WriteOptions().ttl(ttl);
    }

    @Override
    public String getName() {
        return name;
    }

    @Override
    public Object getNativeCache() {
        return store;
    }

    @Override
    protected Object lookup(Object key) {
        return store.get(storeKey(key)).map(entry -> read(entry.value())).orElse(null);
    }

    @Override
    public CompletableFuture<?> retrieve(Object key) {
        return store.getAsync(storeKey(key)).thenApply(found -> toValueWrapper(
                found.map(entry -> read(entry.value())).orElse(null)));
    }

    @Override
    @SuppressWarnings("unchecked") // The interface leaves the type to the caller.
    public <T> T get(Object key, Callable<T> loader) {
        String storeKey = storeKey(key);
        AtomicReference<Object> loaded = new AtomicReference<>();
        Cache.Loader<RuntimeException> load = () -> {
            try {
                loaded.set(toStoreValue(loader.call()));
            } catch (Exception e) {
                throw new ValueRetrievalException(key, loader, e);
            }
            return write(loaded.get());
        };
        Object value = getOrLoad(storeKey, load).map(this::read).orElse(loaded.get());
        if (value == null && loaded.get() == null) {
            // What is stored cannot be read. Unless it has changed since, it makes way for a new load.
            store.get(storeKey).filter(entry -> read(entry.value()) == null)
                    .ifPresent(entry -> store.delete(storeKey, new WriteOptions().ifVersion(entry.version())));
            value = getOrLoad(storeKey, load).map(this::read).orElse(null);
        }
        if (value == null && loaded.get() == null) {
            load.load();
        }
        return (T) fromStoreValue(value == null ? loaded.get() : value);
    }

    /** After another caller's loader has failed, this one has its turn, and so gets an exception of its own. */
    private Optional<byte[]> getOrLoad(String key, Cache.Loader<RuntimeException> load) {
        while (true) {
            try {
                return store.getOrLoad(key, ttl, load);
            } catch (OtherLoaderException e) {
                LOG.log(System.Logger.Level.DEBUG, "another caller has failed to load {0}", key);
            }
        }
    }

    @Override
    public void put(Object key, Object value) {
        store.put(storeKey(key), write(toStoreValue(value)), write);
    }

    @Override
    public ValueWrapper putIfAbsent(Object key, Object value) {
        String storeKey = storeKey(key);
        byte[] bytes = write(toStoreValue(value));
        WriteOptions condition = write.ifAbsent();
        while (!store.put(storeKey, bytes, condition).written()) {
            Optional<CacheEntry> found = store.get(storeKey);
            Object present = found.map(entry -> read(entry.value())).orElse(null);
            if (present != null) {
                return toValueWrapper(present);
            }
            condition = found.map(entry -> write.ifVersion(entry.version())).orElseGet(write::ifAbsent);
        }
        return null;
    }

    @Override
    public void evict(Object key) {
        evictIfPresent(key);
    }

    @Override
    public boolean evictIfPresent(Object key) {
        return store.delete(storeKey(key));
    }

    @Override
    public void clear() {
        List<CompletableFuture<?>> deletes = new ArrayList<>();
        store.keys(name + SEPARATOR).forEach(key -> {
            deletes.add(store.deleteAsync(key));
            if (deletes.size() == CLEAR_BATCH) {
                await(deletes);
            }
        });
        await(deletes);
    }

    private static void await(List<CompletableFuture<?>> deletes) {
        try {
            deletes.forEach(CompletableFuture::join);
            deletes.clear();
        } catch (CompletionException e) {
            ReflectionUtils.rethrowRuntimeException(e.getCause());
        }
    }

    private String storeKey(Object key) {
        return name + SEPARATOR + CacheKeys.text(key);
    }

    private byte[] write(Object value) {
        try {
            return value == NullValue.INSTANCE ? new byte[0] : serializer.serialize(value);
        } catch (IOException e) {
            throw new UncheckedIOException("cannot store a " + value.getClass().getName() + " in the cache " + name
                    + ": make it Serializable, or define a CacheSerializer bean", e);
        }
    }

    /** Null if it cannot be read. */
    private Object read(byte[] bytes) {
        try {
            return bytes.length == 0 ? NullValue.INSTANCE : serializer.deserialize(bytes);
        } catch (IOException | RuntimeException e) {
            LOG.log(System.Logger.Level.WARNING, "an entry of the cache {0} counts as missing: {1}",
                    name, e.getMessage());
            return null;
        }
    }
}
