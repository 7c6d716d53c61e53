package dev.lockstep.spring;

import dev.lockstep.LockstepClient;
import java.util.Map;
import org.springframework.boot.health.contributor.AbstractHealthIndicator;
import org.springframework.boot.health.contributor.Health;

/** Up while a majority of the nodes answers and accepts the client, and the cluster refuses no listener. */
final class LockstepHealthIndicator extends AbstractHealthIndicator {
    private final LockstepClient client;
    private final ListenerContainer listeners;

    LockstepHealthIndicator(LockstepClient client, ListenerContainer listeners) {
        super("Lockstep's health check failed");
        this.client = client;
        this.listeners = listeners;
    }

    @Override
    protected void doHealthCheck(Health.Builder health) {
        client.ping();
        Map<String, String> refusals = listeners.refusals();
        if (refusals.isEmpty()) {
            health.up();
        } else {
            health.down().withDetail("refusedListeners", refusals);
        }
    }
}
