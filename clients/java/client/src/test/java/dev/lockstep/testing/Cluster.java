package dev.lockstep.testing;

import static org.assertj.core.api.Assertions.assertThat;

import dev.lockstep.ClientOptions;
import dev.lockstep.LockstepClient;
import dev.lockstep.Tracing;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** Three real nodes, started with a launcher of the Python client's tests. They end with this JVM. */
public final class Cluster implements AutoCloseable {
    private final Process launcher;
    private final Path directory;
    private final BufferedReader answers;
    private final JsonNode description;

    /** The launcher is {@code cluster.py} or {@code deployment.py}, and the arguments follow its directory. */
    public Cluster(String script, String... arguments) {
        try {
            directory = Files.createTempDirectory(Files.createDirectories(Path.of("target")), "cluster-");
            List<String> command = new ArrayList<>(
                    List.of("python3", "../../python/tests/" + script, directory.toAbsolutePath().toString()));
            command.addAll(List.of(arguments));
            launcher = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start();
            answers = launcher.inputReader();
            description = JsonMapper.shared().readTree(Objects.requireNonNull(answers.readLine(), "no cluster"));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /** Three nodes without TLS. */
    public static Cluster start() {
        return new Cluster("cluster.py", "3");
    }

    /** What the launcher has printed. */
    public JsonNode description() {
        return description;
    }

    /** The nodes' addresses, with commas between them. */
    public String endpoints() {
        return description.get("endpoints").valueStream().map(JsonNode::asString).collect(Collectors.joining(","));
    }

    /** A client that waits through several elections on a busy machine. */
    public LockstepClient connect() {
        // Another test sets up tracing for the whole JVM, and its header would change the sizes of messages.
        return LockstepClient.connect(new ClientOptions().endpoints(endpoints()).tracing(Tracing.NONE)
                .requestTimeout(Duration.ofSeconds(20)));
    }

    /** One of the launcher's commands, such as {@code kill 0}. */
    public void command(String line) throws IOException {
        launcher.outputWriter().append(line).append('\n').flush();
        assertThat(answers.readLine()).as(line).isEqualTo("ok");
    }

    /** Fails if a node has panicked, and keeps the logs then. */
    @Override
    public void close() throws IOException {
        launcher.outputWriter().close();
        assertThat(launcher.onExit().join().exitValue()).as("the launcher's exit code; see " + directory).isZero();
        try (Stream<Path> files = Files.walk(directory)) {
            for (Path file : files.toList().reversed()) {
                Files.delete(file);
            }
        }
    }
}
