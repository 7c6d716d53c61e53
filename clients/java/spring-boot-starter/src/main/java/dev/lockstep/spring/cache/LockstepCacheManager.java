package dev.lockstep.spring.cache;

import dev.lockstep.Cache;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.function.Function;
import org.springframework.cache.support.AbstractCacheManager;

/** Spring's caches in one namespace, under keys of the form {@code CACHE::KEY}. */
public final class LockstepCacheManager extends AbstractCacheManager {
    private final Cache store;
    private final CacheSerializer serializer;
    private final Function<String, Duration> ttls;

    /** {@code ttls} gives a cache's time to live by its name, or null for the namespace's default. */
    public LockstepCacheManager(Cache store, CacheSerializer serializer, Function<String, Duration> ttls) {
        this.store = store;
        this.serializer = serializer;
        this.ttls = ttls;
    }

    @Override
    protected Collection<LockstepCache> loadCaches() {
        return List.of();
    }

    @Override
    protected org.springframework.cache.Cache getMissingCache(String name) {
        return new LockstepCache(name, store, serializer, ttls.apply(name));
    }
}
