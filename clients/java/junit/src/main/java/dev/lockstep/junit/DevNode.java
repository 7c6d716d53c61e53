package dev.lockstep.junit;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.ClientOptions;
import dev.lockstep.LockstepClient;
import dev.lockstep.Session;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.net.URL;
import java.nio.file.Path;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/**
 * A node for tests, with its data in a temporary directory. It runs the program that {@code LOCKSTEP_NODE_BIN} names,
 * or else {@code lockstep-node} in the {@code PATH}. It ends with its input, so it never outlives the JVM.
 */
public final class DevNode implements AutoCloseable {
    /** For starting, stopping and expiring: far more than they take on a busy machine. */
    private static final int TIMEOUT_SECONDS = 60;

    private final Process process;
    private final String addresses;
    private LockstepClient client;

    private DevNode(Process process, String addresses) {
        this.process = process;
        this.addresses = addresses;
    }

    /** Starts a node on free ports, and returns once it is ready. */
    public static DevNode start() {
        String program = System.getenv().getOrDefault("LOCKSTEP_NODE_BIN", "");
        Process process;
        try {
            process = new ProcessBuilder(program.isEmpty() ? "lockstep-node" : program, "dev", "--fixture")
                    .redirectError(ProcessBuilder.Redirect.INHERIT).start();
        } catch (IOException e) {
            throw new UncheckedIOException("cannot start lockstep-node: build it with `make build` or unpack a"
                    + " release, and name it in LOCKSTEP_NODE_BIN or put it into the PATH", e);
        }
        CompletableFuture<Void> ready = new CompletableFuture<>();
        ready.orTimeout(TIMEOUT_SECONDS, TimeUnit.SECONDS).whenComplete((nothing, late) -> {
            if (late != null) {
                process.destroyForcibly();
            }
        });
        try {
            String line = process.inputReader(UTF_8).readLine();
            if (line == null) {
                throw new IOException("it has ended, or took too long; its standard error says more");
            }
            ready.complete(null);
            return new DevNode(process, line);
        } catch (IOException e) {
            ready.completeExceptionally(e);
            throw new UncheckedIOException("`lockstep-node dev --fixture` did not become ready: " + e.getMessage(), e);
        }
    }

    /** A connected client, which is closed with the node. It ignores the environment's TLS files and tokens. */
    public synchronized LockstepClient client() {
        if (client == null) {
            Path none = Path.of("");
            client = LockstepClient.connect(
                    new ClientOptions().endpoints(clientAddress()).authority(none).tokenFile(none));
        }
        return client;
    }

    /** {@code HOST:PORT} for Lockstep's clients. */
    public String clientAddress() {
        return address("client");
    }

    /** {@code HOST:PORT} of the gateway and the console. */
    public String httpAddress() {
        return address("http");
    }

    /** {@code HOST:PORT} for Redis clients. */
    public String redisAddress() {
        return address("redis");
    }

    /** {@code HOST:PORT} for SQS clients. */
    public String sqsAddress() {
        return address("sqs");
    }

    /** Makes the sessions that hold a lock, semaphore, election or job run out, and returns their number. */
    public int expireLock(String name) {
        return expire("lock", name);
    }

    /** Makes the session with this {@link Session#id} run out. False if there is none. */
    public boolean expireSession(String id) {
        return expire("session", Long.toUnsignedString(Long.parseUnsignedLong(id, 16))) > 0;
    }

    /** Makes the leases of a queue's unsettled messages run out, and returns their number. */
    public int expireLeases(String queue) {
        return expire("queue", queue);
    }

    private int expire(String field, String value) {
        String escaped = value.chars().mapToObj("\\u%04x"::formatted).collect(Collectors.joining());
        try {
            URL url = URI.create("http://" + httpAddress() + "/dev/expire").toURL();
            HttpURLConnection request = (HttpURLConnection) url.openConnection(Proxy.NO_PROXY);
            request.setReadTimeout(TIMEOUT_SECONDS * 1_000);
            request.setRequestProperty("Content-Type", "application/json");
            request.setDoOutput(true);
            request.getOutputStream().write(("{\"" + field + "\":\"" + escaped + "\"}").getBytes(UTF_8));
            boolean isDone = request.getResponseCode() == HttpURLConnection.HTTP_OK;
            try (InputStream body = isDone ? request.getInputStream() : request.getErrorStream()) {
                String answer = body == null ? request.getResponseMessage() : new String(body.readAllBytes(), UTF_8);
                if (!isDone) {
                    throw new IllegalArgumentException("cannot expire the " + field + " " + value + ": " + answer);
                }
                return Integer.parseInt(find("\"expired\":\\s*(\\d+)", answer));
            }
        } catch (IOException e) {
            throw new UncheckedIOException("the dev node does not answer", e);
        }
    }

    private String address(String port) {
        return find("\"" + port + "\":\\s*\"([^\"]+)\"", addresses);
    }

    /** The node's JSON is flat, and so needs no library. */
    private static String find(String pattern, String json) {
        Matcher found = Pattern.compile(pattern).matcher(json);
        if (!found.find()) {
            throw new IllegalStateException("lockstep-node is of another version, because it has said: " + json);
        }
        return found.group(1);
    }

    /** Closes the client, and waits until the node has ended and deleted its data. */
    @Override
    public synchronized void close() {
        if (client != null) {
            client.close();
        }
        try {
            process.getOutputStream().close();
        } catch (IOException e) {
            process.destroy();
        }
        if (process.onExit().completeOnTimeout(null, TIMEOUT_SECONDS, TimeUnit.SECONDS).join() == null) {
            process.destroyForcibly();
        }
    }
}
