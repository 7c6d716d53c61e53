package dev.lockstep.conformance;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.DynamicTest.dynamicTest;

import dev.lockstep.LockstepClient;
import dev.lockstep.testing.Cluster;
import dev.lockstep.testing.SharedCluster;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicContainer;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.parallel.ExecutionMode;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** The cases that every client passes, through the public API. {@code clients/conformance/README.md} explains them. */
@ExtendWith(SharedCluster.class)
class ConformanceTest {
    private static final AtomicInteger SCOPES = new AtomicInteger();

    @TestFactory
    Stream<DynamicTest> onHealthyNodes(Cluster cluster) throws IOException {
        return cases(cluster, steps -> !has(steps, "kill") && !has(steps, "pause"));
    }

    @TestFactory
    DynamicContainer whileNodesDie() throws IOException {
        return oneByOne(steps -> has(steps, "kill"));
    }

    @TestFactory
    DynamicContainer whileNodesFreeze() throws IOException {
        return oneByOne(steps -> has(steps, "pause") && !has(steps, "kill"));
    }

    private static boolean has(JsonNode steps, String operation) {
        return steps.findValuesAsString("do").contains(operation);
    }

    /** On a cluster of their own. */
    private static DynamicContainer oneByOne(Predicate<JsonNode> filter) throws IOException {
        Cluster cluster = Cluster.start();
        Stream<DynamicTest> tests =
                Stream.concat(cases(cluster, filter), Stream.of(dynamicTest("no node has panicked", cluster::close)));
        return DynamicContainer.dynamicContainer(
                it -> it.displayName("one by one").childExecutionMode(ExecutionMode.SAME_THREAD).children(tests));
    }

    private static Stream<DynamicTest> cases(Cluster cluster, Predicate<JsonNode> filter) throws IOException {
        List<DynamicTest> tests = new ArrayList<>();
        try (Stream<Path> files = Files.list(Path.of("../../conformance"))) {
            for (Path file : files.filter(it -> it.toString().endsWith(".json")).sorted().toList()) {
                JsonMapper.shared().readTree(file).propertyStream().filter(it -> filter.test(it.getValue()))
                        .forEach(it -> tests.add(dynamicTest(it.getKey(), () -> run(cluster, it.getValue()))));
            }
        }
        assertThat(tests).isNotEmpty();
        return tests.stream();
    }

    private static void run(Cluster cluster, JsonNode steps) throws Exception {
        try (LockstepClient client = cluster.connect()) {
            new Run(cluster, client, "java-" + SCOPES.incrementAndGet()).all(steps);
        }
    }
}
