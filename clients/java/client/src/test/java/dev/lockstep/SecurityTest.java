package dev.lockstep;

import static dev.lockstep.testing.Waiting.result;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.lockstep.testing.Cluster;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.JsonNode;

/** TLS and tokens, on a cluster as users get it. */
class SecurityTest {
    @Test
    void aUserHasItsRightsAndNoOthers() throws Exception {
        try (Cluster cluster = new Cluster("deployment.py", "shop=lock use orders/*", "maker=queue use orders",
                "web=queue publish orders", "worker=queue consume orders")) {
            JsonNode user = cluster.description().get("users").get("shop");
            Path tokenFile = Path.of(user.get("LOCKSTEP_TOKEN_FILE").asString());
            ClientOptions tls = new ClientOptions().endpoints(user.get("LOCKSTEP_ENDPOINTS").asString())
                    .authority(Path.of(user.get("LOCKSTEP_CA").asString()));
            String token = Files.readString(tokenFile).strip();
            for (ClientOptions options : List.of(tls.tokenFile(tokenFile), tls.token(token))) {
                try (LockstepClient client = LockstepClient.connect(options); HeldLock lock = client.lock("orders/1")) {
                    client.ping();
                    assertThat(lock.isHeld()).isTrue();
                    assertThatThrownBy(() -> client.lock("payments/1")).isInstanceOfSatisfying(
                            RefusedException.class, e -> assertThat(e.reason()).isEqualTo("PERMISSION_DENIED"));
                }
            }
            assertThatThrownBy(() -> ping(tls.token("wrong"))).isInstanceOfSatisfying(
                    RefusedException.class, e -> assertThat(e.reason()).isEqualTo("UNAUTHENTICATED"));
            assertThatThrownBy(() -> ping(tls.authority(Path.of("missing.crt"))))
                    .isInstanceOf(InvalidArgumentException.class).hasMessageContaining("missing.crt");
            publishAndConsumeWithNoOtherRight(tls, cluster.description().get("users"));
        }
    }

    private static void publishAndConsumeWithNoOtherRight(ClientOptions tls, JsonNode users) throws Exception {
        Function<String, LockstepClient> connect = name ->
                LockstepClient.connect(tls.tokenFile(Path.of(users.get(name).get("LOCKSTEP_TOKEN_FILE").asString())));
        try (var maker = connect.apply("maker"); var web = connect.apply("web"); var worker = connect.apply("worker")) {
            MessageQueue orders = maker.queue("orders").declare();
            web.queue("orders").producer().publish("one");
            CompletableFuture<String> handled = new CompletableFuture<>();
            try (Worker _ = worker.queue("orders").work(1, delivery -> handled.complete(delivery.text()))) {
                assertThat(result(handled)).isEqualTo("one");
            }
            assertThat(orders.depth().bytes()).isZero();
            assertThatThrownBy(() -> web.queue("orders").consumer().receive()).isInstanceOfSatisfying(
                    RefusedException.class, e -> assertThat(e.reason()).isEqualTo("PERMISSION_DENIED"));
        }
    }

    private static void ping(ClientOptions options) {
        try (LockstepClient client = LockstepClient.connect(options)) {
            client.ping();
        }
    }
}
