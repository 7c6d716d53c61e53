package dev.lockstep.spring;

import dev.lockstep.LockstepClient;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.integration.support.locks.LockRegistry;

/**
 * Spring Integration's locks on Lockstep. It remembers only what threads hold now, so it needs no expiry. As in the
 * other registries, a thread re-enters a lock only through the registry in which it has taken it.
 */
public final class LockstepLockRegistry implements LockRegistry<FencedLock> {
    private final LockstepClient client;
    private final String prefix;
    private final Map<FencedLock.Owner, FencedLock.Entries> held = new ConcurrentHashMap<>();

    /** A lock's name is the prefix and its key as a string. */
    public LockstepLockRegistry(LockstepClient client, String prefix) {
        this.client = Objects.requireNonNull(client, "client");
        this.prefix = Objects.requireNonNull(prefix, "prefix");
    }

    @Override
    public FencedLock obtain(Object key) {
        return new FencedLock(client, prefix + key.toString(), held);
    }
}
