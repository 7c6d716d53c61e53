package dev.lockstep;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * Conditions, and operations that are carried out at one moment if all conditions hold. All keys must be in one shard.
 * One thread builds it.
 */
public final class Transaction {
    private static final WriteOptions PLAIN = new WriteOptions();

    private final Handle cache;
    private final List<Map<String, Object>> conditions = new ArrayList<>();
    private final List<Map<String, Object>> operations = new ArrayList<>();
    private WriteOptions fence = PLAIN;

    Transaction(Handle cache) {
        this.cache = cache;
    }

    /** Requires that a key has no value. */
    public Transaction ifAbsent(String key) {
        return condition(key, PLAIN.ifAbsent());
    }

    /** Requires that a key has a value. */
    public Transaction ifPresent(String key) {
        return condition(key, PLAIN.ifPresent());
    }

    /** Requires that a key has a value of this version. */
    public Transaction ifVersion(String key, String version) {
        return condition(key, PLAIN.ifVersion(version));
    }

    /** Requires that a key has this value. */
    public Transaction ifValue(String key, byte[] value) {
        return condition(key, PLAIN.ifValue(value));
    }

    /** As {@link WriteOptions#fence(Hold)}, for the whole transaction. A second call replaces the first. */
    public Transaction fence(Hold hold) {
        return fence(hold.name(), hold.token());
    }

    /** As {@link #fence(Hold)}, for a grant that may be another process's. */
    public Transaction fence(String lock, long token) {
        fence = PLAIN.fence(lock, token);
        return this;
    }

    /** Reads a key: see {@link Result#entry}. */
    public Transaction get(String key) {
        return operation("get", key, Map.of());
    }

    /** Writes text as UTF-8. */
    public Transaction put(String key, String value) {
        return operation("put", key, PLAIN.with("value", value));
    }

    /** Writes a value. */
    public Transaction put(String key, byte[] value) {
        return put(key, value, PLAIN);
    }

    /** Writes a value with {@link WriteOptions#ttl} or {@link WriteOptions#ttlIfNew}. */
    public Transaction put(String key, byte[] value, WriteOptions ttl) {
        return operation("put", key, ttl.with("value", value));
    }

    /** Deletes a key. */
    public Transaction delete(String key) {
        return operation("delete", key, Map.of());
    }

    /** Adds to a number: see {@link Result#sum}. */
    public Transaction increment(String key, long by) {
        return increment(key, by, PLAIN);
    }

    /** Adds to a number, with {@link WriteOptions#ttl} or {@link WriteOptions#ttlIfNew}. */
    public Transaction increment(String key, long by, WriteOptions ttl) {
        return operation("increment", key, ttl.with("by", by));
    }

    /** Sets a key's TTL. */
    public Transaction touch(String key, Duration ttl) {
        return operation("touch", key, PLAIN.with("ttl", ttl));
    }

    /** Sends it. After an {@link UnknownOutcomeException}, all of it has taken effect or none. */
    public Result commit() {
        return new Result(call().execute());
    }

    /** Sends it without blocking. */
    public CompletableFuture<Result> commitAsync() {
        return call().async(Result::new);
    }

    private Call call() {
        return cache.call("cache.transact").with("conditions", conditions).with("operations", operations).with(fence);
    }

    private Transaction condition(String key, WriteOptions condition) {
        conditions.add(condition.with("key", key));
        return this;
    }

    private Transaction operation(String operation, String key, Map<String, Object> fields) {
        Map<String, Object> step = new HashMap<>(fields);
        step.put("operation", operation);
        step.put("key", key);
        operations.add(step);
        return this;
    }

    /** How a transaction has ended. Conditions and operations are each counted from 0, in the order of their calls. */
    public static final class Result {
        private final Fields fields;

        private Result(Object reply) {
            fields = (Fields) reply;
        }

        /** False if a condition did not hold. Nothing has changed then, and no operation has a result. */
        public boolean committed() {
            return fields.flag("committed");
        }

        /** The conditions that did not hold. */
        public List<Integer> failedConditions() {
            return Fields.list(fields.get("failed"), index -> ((Long) index).intValue());
        }

        /** What a get has read. */
        public Optional<CacheEntry> entry(int operation) {
            Object result = result(operation);
            require(result == null || result instanceof Fields it && it.get("value") != null, operation, "a get");
            return CacheEntry.read(result);
        }

        /** What a put, a delete or a touch has done. */
        public WriteResult write(int operation) {
            Object result = result(operation);
            require(result instanceof Fields it && it.get("written") != null, operation, "a put, delete or touch");
            return WriteResult.read(result);
        }

        /** The sum of an increment. */
        public long sum(int operation) {
            Object result = result(operation);
            require(result instanceof Long, operation, "an increment");
            return (Long) result;
        }

        private Object result(int operation) {
            if (!committed()) {
                throw new IllegalStateException("the transaction has no results: check committed() first");
            }
            return ((List<?>) fields.get("results")).get(operation);
        }

        private static void require(boolean isOfKind, int operation, String kind) {
            if (!isOfKind) {
                throw new InvalidArgumentException("operation " + operation + " is not " + kind);
            }
        }
    }
}
