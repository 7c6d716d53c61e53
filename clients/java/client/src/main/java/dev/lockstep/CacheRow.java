package dev.lockstep;

import java.time.Duration;
import java.util.Optional;

/** A key that a scan has found, with the time that it has left to live, if that is limited. */
public record CacheRow(String key, CacheEntry entry, Optional<Duration> ttl) {
    static CacheRow read(Fields it) {
        return new CacheRow(it.text("key"), CacheEntry.read(it).orElseThrow(), it.duration("ttl"));
    }
}
