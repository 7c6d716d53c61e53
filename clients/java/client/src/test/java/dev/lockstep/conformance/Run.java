package dev.lockstep.conformance;

import static dev.lockstep.testing.Waiting.background;
import static dev.lockstep.testing.Waiting.result;
import static dev.lockstep.testing.Waiting.until;
import static org.assertj.core.api.Assertions.assertThat;

import dev.lockstep.LockstepClient;
import dev.lockstep.LockstepException;
import dev.lockstep.testing.Cluster;
import java.io.IOException;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeoutException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** Carries out the steps of one case. */
final class Run {
    private static final int NODES = 3;

    private final Cluster cluster;
    private final String scope;
    private final Map<String, Object> made = new ConcurrentHashMap<>();
    private final LockSteps locks;
    private final QueueSteps queues;
    private final CacheSteps cache;
    private final Map<String, Future<JsonNode>> tasks = new HashMap<>();
    private final Map<Integer, String> repairs = new HashMap<>();

    Run(Cluster cluster, LockstepClient client, String scope) {
        this.cluster = cluster;
        this.scope = scope;
        locks = new LockSteps(client);
        queues = new QueueSteps(client, scope);
        cache = new CacheSteps(client.cache(scope));
    }

    void all(JsonNode steps) throws Exception {
        try {
            steps(steps, 0);
            assertThat(tasks).isEmpty();
        } finally {
            for (var repair : Map.copyOf(repairs).entrySet()) {
                fault(repair.getValue(), repair.getKey());
            }
        }
    }

    private void steps(JsonNode steps, int node) throws Exception {
        for (JsonNode step : steps) {
            String operation = step.get("do").asString();
            if (operation.equals("each_node")) {
                for (int each = 0; each < NODES; each++) {
                    steps(step.get("steps"), each);
                }
            } else if (Set.of("kill", "start", "pause", "resume").contains(operation)) {
                fault(operation, step.path("node").asInt(node));
            } else if (step.has("task")) {
                tasks.put(step.get("task").asString(), background(() -> outcome(step)));
            } else {
                // Platform threads wait in another way than the virtual ones of the tasks.
                FutureTask<Void> check = new FutureTask<>(() -> check(step));
                Thread.ofPlatform().daemon().start(check);
                try {
                    result(check);
                } catch (ExecutionException | TimeoutException e) {
                    throw new AssertionError(step + " at node " + node, e);
                }
            }
        }
    }

    private void fault(String what, int node) throws IOException {
        cluster.command(what + " " + node);
        switch (what) {
            case "kill" -> repairs.put(node, "start");
            case "pause" -> repairs.put(node, "resume");
            default -> repairs.remove(node);
        }
        if (repairs.isEmpty()) {
            cluster.command("wait_ready");
        }
    }

    private Void check(JsonNode step) throws Exception {
        String operation = step.get("do").asString();
        if (operation.equals("cancel")) {
            assertThat(tasks.remove(step.get("on").asString()).cancel(true)).isTrue();
        } else if (step.has("until")) {
            until(step.get("until"), () -> outcome(step));
        } else {
            JsonNode found = operation.equals("join") ? tasks.remove(step.get("on").asString()).get() : outcome(step);
            Object expected = step.has("error") ? Map.of("error", step.get("error")) : step.get("expect");
            assertThat(found).isEqualTo(json(expected));
        }
        return null;
    }

    private JsonNode outcome(JsonNode json) throws Exception {
        Step step = new Step(json, scope, made);
        Object last = null;
        try {
            for (int done = 0; done < json.path("times").asInt(1); done++) {
                last = locks.run(step);
                last = last == Step.UNKNOWN ? queues.run(step) : last;
                last = last == Step.UNKNOWN ? cache.run(step) : last;
                assertThat(last).as("the operation is known").isNotSameAs(Step.UNKNOWN);
            }
        } catch (LockstepException e) {
            last = Map.of("error", e.reason().isEmpty() ? e.toString() : e.reason());
        }
        return json(last);
    }

    /** Through text, so that an int and a long are the same number. */
    private static JsonNode json(Object value) {
        return JsonMapper.shared().readTree(JsonMapper.shared().writeValueAsString(value));
    }
}
