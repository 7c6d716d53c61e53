package dev.lockstep;

/** What a watch of keys reports: the latest state of each key, not every value. */
public sealed interface CacheEvent {
    /** A key has this value now. */
    record Written(String key, CacheEntry entry) implements CacheEvent {}

    /** A key was deleted, has expired, or was evicted. */
    record Deleted(String key) implements CacheEvent {}

    /** Changes were missed. Read the keys again. */
    record Missed() implements CacheEvent {}
}
