package dev.lockstep;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;

/** The named values of a result. They are few, so a search is cheaper than a hash table. */
final class Fields {
    private final Object[] namesAndValues;

    Fields(Object[] namesAndValues) {
        this.namesAndValues = namesAndValues;
    }

    static <T> List<T> list(Object items, Function<Object, T> read) {
        return ((List<?>) items).stream().map(read).toList();
    }

    /** Null if there is none. */
    Object get(String name) {
        for (int at = 0; at < namesAndValues.length; at += 2) {
            if (name.equals(namesAndValues[at])) {
                return namesAndValues[at + 1];
            }
        }
        return null;
    }

    String text(String name) {
        Object value = get(name);
        return value instanceof byte[] bytes ? new String(bytes, UTF_8) : (String) value;
    }

    byte[] bytes(String name) {
        return (byte[]) get(name);
    }

    boolean flag(String name) {
        return (Boolean) get(name);
    }

    long number(String name) {
        return (Long) get(name);
    }

    int count(String name) {
        return (int) Math.min(number(name), Integer.MAX_VALUE);
    }

    Optional<Duration> duration(String name) {
        return Optional.ofNullable((Long) get(name)).map(Duration::ofMillis);
    }

    Optional<Instant> instant(String name) {
        return duration(name).map(Instant.EPOCH::plus);
    }

    <T> List<T> each(String name, Function<Fields, T> read) {
        return list(get(name), item -> read.apply((Fields) item));
    }

    Map<String, String> texts(String name) {
        Object[] pairs = ((Fields) get(name)).namesAndValues;
        Map<String, String> texts = new LinkedHashMap<>();
        for (int at = 0; at < pairs.length; at += 2) {
            texts.put((String) pairs[at], (String) pairs[at + 1]);
        }
        return Collections.unmodifiableMap(texts);
    }
}
