package dev.lockstep.conformance;

import static dev.lockstep.conformance.Step.act;

import dev.lockstep.Cache;
import dev.lockstep.CacheEntry;
import dev.lockstep.Hold;
import dev.lockstep.NamespaceSettings;
import dev.lockstep.WriteOptions;
import java.util.Optional;

/** The operations on the cache. */
record CacheSteps(Cache cache) {
    Object run(Step step) throws Exception {
        String key = step.text("key");
        return switch (step.operation()) {
            case "create_namespace" -> act(() -> cache.create(
                    new NamespaceSettings().deletionProtection(step.flag("deletion_protection"))));
            case "delete_namespace" -> act(cache::deleteNamespace);
            case "get" -> {
                Optional<CacheEntry> entry = cache.get(key);
                entry.ifPresent(step::keep);
                yield entry.map(CacheEntry::text).orElse(null);
            }
            case "put" -> cache.put(key, step.text("value"), options(step)).written();
            case "delete" -> cache.delete(key, options(step));
            case "increment" -> cache.increment(key, step.number("by"), options(step));
            default -> Step.UNKNOWN;
        };
    }

    private static WriteOptions options(Step step) {
        WriteOptions it = new WriteOptions().ttl(step.millis("ttl_ms")).ttlIfNew(step.millis("ttl_if_new_ms"));
        it = step.flag("clear_ttl") ? it.clearTtl() : it;
        it = step.flag("if_absent") ? it.ifAbsent() : it;
        it = step.flag("if_present") ? it.ifPresent() : it;
        it = step.json().has("fence") ? it.fence((Hold) step.made().get(step.text("fence"))) : it;
        String seen = step.text("if_version");
        return seen == null ? it : it.ifVersion(((CacheEntry) step.made().get(seen)).version());
    }
}
