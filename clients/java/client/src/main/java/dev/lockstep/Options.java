package dev.lockstep;

import java.util.HashMap;
import java.util.Locale;
import java.util.Map;

/** The immutable settings of a call, under the names that the bridge knows. The bridge checks their values. */
abstract class Options {
    final Map<String, Object> fields;

    Options(Map<String, Object> fields) {
        this.fields = fields;
    }

    /** A copy of the fields with one changed. Null leaves it out. */
    final Map<String, Object> with(String name, Object value) {
        Map<String, Object> changed = new HashMap<>(fields);
        changed.put(name, value);
        return changed;
    }

    /** A copy of the fields with one more pair in a map of texts. */
    final Map<String, Object> withPair(String name, String key, String value) {
        Map<Object, Object> pairs = new HashMap<>((Map<?, ?>) fields.getOrDefault(name, Map.of()));
        pairs.put(key, value);
        return with(name, pairs);
    }

    /** How the bridge spells a number for which {@code Long.MAX_VALUE} means no limit. */
    static Object limit(long most) {
        return most == Long.MAX_VALUE ? (Object) Double.POSITIVE_INFINITY : (Object) most;
    }

    /** How the bridge spells a constant. */
    static String word(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT).replace('_', '-');
    }
}
