package dev.lockstep.spring.cache;

import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.lang.reflect.RecordComponent;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.cache.interceptor.SimpleKey;
import org.springframework.util.ObjectUtils;
import org.springframework.util.ReflectionUtils;

/**
 * The text of a Spring cache's key.
 *
 * <p>Invariant: keys with different parts have different texts, whatever commas or brackets the parts contain.
 */
final class CacheKeys {
    /** SimpleKey has no accessor for the arguments, and its own text does not tell where one ends. */
    private static final Field ARGUMENTS = ReflectionUtils.findField(SimpleKey.class, "params");

    private static final ClassValue<Boolean> HAS_TEXT = new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
            return ReflectionUtils.findMethod(type, "toString").getDeclaringClass() != Object.class;
        }
    };

    static {
        ReflectionUtils.makeAccessible(ARGUMENTS);
    }

    private CacheKeys() {}

    static String text(Object key) {
        if (key instanceof SimpleKey) {
            return text(ReflectionUtils.getField(ARGUMENTS, key));
        } else if (key.getClass().isArray()) {
            return join(Arrays.stream(ObjectUtils.toObjectArray(key)));
        } else if (key instanceof List<?> parts) {
            return join(parts.stream());
        } else if (key instanceof Record) {
            Stream<Object> parts = Arrays.stream(key.getClass().getRecordComponents()).map(it -> read(it, key));
            return key.getClass().getName() + join(parts);
        } else if (!HAS_TEXT.get(key.getClass())) {
            throw new IllegalArgumentException("a cache's key has a " + key.getClass().getTypeName()
                    + ", whose text differs in each process: give that class a toString, or name another key");
        }
        return key.toString();
    }

    private static String join(Stream<?> parts) {
        return parts.map(part -> part == null ? "null" : quote(text(part))).collect(Collectors.joining(",", "[", "]"));
    }

    private static String quote(String text) {
        return text.length() + ":" + text;
    }

    private static Object read(RecordComponent component, Object key) {
        Method accessor = component.getAccessor();
        ReflectionUtils.makeAccessible(accessor);
        return ReflectionUtils.invokeMethod(accessor, key);
    }
}
