package dev.lockstep.spring.cache;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.cache.interceptor.SimpleKey;

class CacheKeysTest {
    private record Pair(String one, String other) {}

    @Test
    void keysWithDifferentPartsHaveDifferentTexts() {
        Stream<Object> keys = Stream.of(new SimpleKey("a", "b, c"), new SimpleKey("a, b", "c"),
                new SimpleKey("a", null), new SimpleKey("a", "null"), List.of(List.of("x"), "y"), List.of("[x]", "y"),
                new Pair("a, other=b", "c"), new Pair("a", "b, other=c"));
        assertThat(keys.map(CacheKeys::text).toList()).doesNotHaveDuplicates();
    }

    @Test
    void aPartWithoutTextIsRefused() {
        assertThatThrownBy(() -> CacheKeys.text(new SimpleKey(new Object(), 1))).hasMessageContaining("toString");
    }
}
