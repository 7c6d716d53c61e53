package dev.lockstep;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Arrays;
import java.util.Objects;
import java.util.Optional;

/** A value, and the version that {@link WriteOptions#ifVersion} takes. */
public record CacheEntry(byte[] value, String version) {
    static Optional<CacheEntry> read(Object reply) {
        return Optional.ofNullable((Fields) reply).map(it -> new CacheEntry(it.bytes("value"), it.text("version")));
    }

    /** The value, read as UTF-8. */
    public String text() {
        return new String(value, UTF_8);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof CacheEntry it && Arrays.equals(value, it.value) && Objects.equals(version, it.version);
    }

    @Override
    public int hashCode() {
        return Objects.hash(Arrays.hashCode(value), version);
    }
}
