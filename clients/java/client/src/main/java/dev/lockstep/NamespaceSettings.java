package dev.lockstep;

import java.time.Duration;
import java.util.Map;

/** The settings of a namespace of the cache, which the manual explains. Each method returns a changed copy. */
public final class NamespaceSettings extends Options {
    /** The defaults. */
    public NamespaceSettings() {
        this(Map.of());
    }

    private NamespaceSettings(Map<String, Object> fields) {
        super(fields);
    }

    /** The TTL of a new value that names none. It may be {@link Cache#FOREVER}. */
    public NamespaceSettings defaultTtl(Duration ttl) {
        return new NamespaceSettings(with("defaultTtl", ttl));
    }

    /** The largest value that it takes. */
    public NamespaceSettings maxValueBytes(int bytes) {
        return new NamespaceSettings(with("maxValueBytes", bytes));
    }

    /** The most bytes that it holds. {@code Long.MAX_VALUE} is no limit. */
    public NamespaceSettings maxBytes(long bytes) {
        return new NamespaceSettings(with("maxBytes", limit(bytes)));
    }

    /** What happens when it is full. */
    public NamespaceSettings eviction(Eviction eviction) {
        return new NamespaceSettings(with("eviction", word(eviction)));
    }

    /** Whether clients may keep its values in near caches. */
    public NamespaceSettings nearCache(boolean isAllowed) {
        return new NamespaceSettings(with("nearCache", isAllowed));
    }

    /** Refuses the namespace unless every node encrypts its disk. */
    public NamespaceSettings requireEncryption(boolean isRequired) {
        return new NamespaceSettings(with("requireEncryption", isRequired));
    }

    /** Whether the cluster refuses to delete the namespace. */
    public NamespaceSettings deletionProtection(boolean isProtected) {
        return new NamespaceSettings(with("deletionProtection", isProtected));
    }

    /** Keeps all keys in one shard, as transactions need. */
    public NamespaceSettings oneShard() {
        return new NamespaceSettings(with("oneShard", true));
    }

    /** Spreads the keys over all shards. */
    public NamespaceSettings spread() {
        return new NamespaceSettings(with("spread", true));
    }

    /** When a write is acknowledged. */
    public NamespaceSettings writePolicy(WritePolicy policy) {
        return new NamespaceSettings(with("writePolicy", word(policy)));
    }

    /** How long {@link WritePolicy#BACK_LOCAL} keeps a write on one node. Only that policy takes it. */
    public NamespaceSettings writeDelay(Duration delay) {
        return new NamespaceSettings(with("writeDelay", delay));
    }

    /** Whether a full namespace refuses writes, or drops the keys that were least recently used. */
    public enum Eviction { NONE, LRU }

    /** The manual's write policies. Only {@code BACK_LOCAL} can lose a write when a node dies. */
    public enum WritePolicy { BACK, THROUGH, BACK_LOCAL }
}
