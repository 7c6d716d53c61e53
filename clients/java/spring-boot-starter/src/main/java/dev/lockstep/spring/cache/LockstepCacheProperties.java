package dev.lockstep.spring.cache;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.util.unit.DataSize;

/**
 * Where and how Spring's caches are stored.
 *
 * @param namespace Namespace that holds all caches. It is created unless it exists.
 * @param ttl Time to live of an entry. By default that of the namespace.
 * @param ttls Time to live of the entries of single caches, by their names.
 * @param nearCache How much of what is read is kept in this process. By default nothing.
 * @param trustedPackages Further packages whose classes may be deserialized, beside the application's own and
 *     Java's values and collections.
 */
@ConfigurationProperties("lockstep.cache")
public record LockstepCacheProperties(@DefaultValue("spring") String namespace, Duration ttl,
        @DefaultValue Map<String, Duration> ttls, DataSize nearCache, @DefaultValue List<String> trustedPackages) {}
