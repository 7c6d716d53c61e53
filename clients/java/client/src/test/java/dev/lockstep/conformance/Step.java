package dev.lockstep.conformance;

import java.time.Duration;
import java.time.ZoneId;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Collectors;
import tools.jackson.databind.JsonNode;

/** The arguments of one step, and what earlier steps have made. An argument that is left out is null. */
record Step(JsonNode json, String scope, Map<String, Object> made) {
    /** The result of an operation that belongs to another service. */
    static final Object UNKNOWN = new Object();

    String operation() {
        return text("do");
    }

    String text(String field) {
        return json.has(field) ? json.get(field).asString() : null;
    }

    List<String> texts(String field) {
        return json.get(field).valueStream().map(JsonNode::asString).toList();
    }

    int number(String field) {
        return json.get(field).asInt();
    }

    boolean flag(String field) {
        return json.path(field).asBoolean(false);
    }

    Duration millis(String field) {
        return json.has(field) ? Duration.ofMillis(json.get(field).asLong()) : null;
    }

    ZoneId timeZone() {
        return json.has("time_zone") ? ZoneId.of(text("time_zone")) : null;
    }

    Map<String, String> headers() {
        return json.path("headers").propertyStream()
                .collect(Collectors.toMap(Map.Entry::getKey, it -> it.getValue().asString()));
    }

    String name() {
        return scoped(text("name"));
    }

    String scoped(String name) {
        return scope + "/" + name;
    }

    <T> T on(Class<T> type) {
        return type.cast(made.get(text("on")));
    }

    /** Keeps what the step has made. Such a step has no result. */
    Object keep(Object object) {
        made.put(Objects.toString(text("as"), ""), object);
        return null;
    }

    /** Runs a step that has no result. */
    static Object act(Action action) throws Exception {
        action.run();
        return null;
    }

    interface Action {
        void run() throws Exception;
    }
}
