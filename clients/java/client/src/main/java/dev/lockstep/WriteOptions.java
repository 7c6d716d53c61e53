package dev.lockstep;

import java.time.Duration;
import java.util.Map;
import java.util.Objects;

/** At most one condition, one rule for the TTL and one fence of a write. Each method returns a changed copy. */
public final class WriteOptions extends Options {
    /** The defaults. */
    public WriteOptions() {
        this(Map.of());
    }

    private WriteOptions(Map<String, Object> fields) {
        super(fields);
    }

    /** The value expires after this time, which may be {@link Cache#FOREVER}. */
    public WriteOptions ttl(Duration ttl) {
        return new WriteOptions(with("ttl", ttl));
    }

    /** As {@link #ttl}, but a key that has a value keeps its TTL. */
    public WriteOptions ttlIfNew(Duration ttl) {
        return new WriteOptions(with("ttlIfNew", ttl));
    }

    /** The value gets the namespace's default TTL, or none. */
    public WriteOptions clearTtl() {
        return new WriteOptions(with("clearTtl", true));
    }

    /** Once this grant is no longer held, the write throws {@link RefusedException} for {@code STALE_TOKEN}. */
    public WriteOptions fence(Hold hold) {
        return fence(hold.name(), hold.token());
    }

    /** As {@link #fence(Hold)}, for a grant that may be another process's. */
    public WriteOptions fence(String lock, long token) {
        return new WriteOptions(with("fence", Map.of("name", lock, "token", token)));
    }

    /** Only if the key has no value. */
    public WriteOptions ifAbsent() {
        return new WriteOptions(with("ifAbsent", true));
    }

    /** Only if the key has a value. */
    public WriteOptions ifPresent() {
        return new WriteOptions(with("ifPresent", true));
    }

    /** Only if the key's value has this version. */
    public WriteOptions ifVersion(String version) {
        return new WriteOptions(with("ifVersion", Objects.requireNonNull(version, "version")));
    }

    /** Only if the key has this value. */
    public WriteOptions ifValue(byte[] value) {
        return new WriteOptions(with("ifValue", value.clone()));
    }
}
