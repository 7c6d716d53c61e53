package dev.lockstep;

import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.Map;

/**
 * How to connect. What is left out comes from the environment variables that {@code lockstepctl} reads. Like all
 * options it is immutable: each method returns a changed copy, and null leaves a setting out.
 */
public final class ClientOptions extends Options {
    final Tracing tracing;

    /** The defaults. */
    public ClientOptions() {
        this(Map.of(), null);
    }

    private ClientOptions(Map<String, Object> fields, Tracing tracing) {
        super(fields);
        this.tracing = tracing;
    }

    private ClientOptions set(String name, Object value) {
        return new ClientOptions(with(name, value), tracing);
    }

    /** Nodes as {@code HOST:PORT}. One is enough, because the client learns the others. */
    public ClientOptions endpoints(String... endpoints) {
        return set("endpoints", endpoints == null ? null : Arrays.asList(endpoints.clone()));
    }

    /** Uses no other addresses than the endpoints, as behind a tunnel. */
    public ClientOptions onlyEndpoints(boolean only) {
        return set("onlyEndpoints", only);
    }

    /** How long connecting to one node may take. */
    public ClientOptions connectTimeout(Duration timeout) {
        return set("connectTimeout", timeout);
    }

    /** How long a call retries by itself: 10 seconds by default. */
    public ClientOptions requestTimeout(Duration timeout) {
        return set("requestTimeout", timeout);
    }

    /** The file with the cluster's CA certificate, which turns on TLS. An empty path means plain text. */
    public ClientOptions authority(Path file) {
        return set("authority", file);
    }

    /** The files for mutual TLS. */
    public ClientOptions certificate(Path certificate, Path key) {
        return set("certificate", certificate).set("key", key);
    }

    /** A file with the client's token. It is read again, so you can rotate the token. */
    public ClientOptions tokenFile(Path file) {
        return set("tokenFile", file);
    }

    /** The client's token. */
    public ClientOptions token(String token) {
        return set("token", token);
    }

    /** Where spans go. By default to the global instance of OpenTelemetry, if the application has one. */
    public ClientOptions tracing(Tracing value) {
        return new ClientOptions(fields, value);
    }
}
