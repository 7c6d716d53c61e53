package dev.lockstep.spring;

import dev.lockstep.ClientOptions;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import org.springframework.boot.context.properties.ConfigurationProperties;

/**
 * How to connect. What is left out comes from the environment variables that lockstepctl reads.
 *
 * @param endpoints Nodes as HOST:PORT. One is enough. By default 127.0.0.1:7400.
 * @param onlyEndpoints Whether to use no other addresses than the endpoints, as behind a tunnel.
 * @param connectTimeout How long connecting to one node may take.
 * @param requestTimeout How long a call retries by itself. By default 10 seconds.
 * @param authority File with the cluster's CA certificate, which turns on TLS.
 * @param certificate File with the client's certificate, for mutual TLS.
 * @param certificateKey File with the key of that certificate.
 * @param tokenFile File with the client's token.
 * @param accessToken The client's token itself.
 */
@ConfigurationProperties("lockstep")
public record LockstepProperties(List<String> endpoints, Boolean onlyEndpoints, Duration connectTimeout,
        Duration requestTimeout, String authority, String certificate, String certificateKey, String tokenFile,
        String accessToken) {
    // Spring also binds variables. The names key and token would take LOCKSTEP_KEY and LOCKSTEP_TOKEN, which
    // lockstepctl sets to a message's key and a fencing token for the commands that it runs.

    ClientOptions toOptions() {
        // Passed on, this variable would keep the client from reading those of the certificate.
        boolean isFromVariable = Objects.equals(tokenFile, System.getenv("LOCKSTEP_TOKEN_FILE"));
        ClientOptions options = new ClientOptions()
                .endpoints(endpoints == null || endpoints.isEmpty() ? null : endpoints.toArray(String[]::new))
                .connectTimeout(connectTimeout)
                .requestTimeout(requestTimeout)
                .authority(path(authority))
                .certificate(path(certificate), path(certificateKey))
                .tokenFile(isFromVariable ? null : path(tokenFile))
                .token(accessToken);
        return onlyEndpoints == null ? options : options.onlyEndpoints(onlyEndpoints);
    }

    private static Path path(String file) {
        return file == null ? null : Path.of(file);
    }

    /** Leaves out the token. */
    @Override
    public String toString() {
        return "LockstepProperties[endpoints=" + endpoints + "]";
    }
}
