package dev.lockstep.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import dev.lockstep.LockstepClient;
import dev.lockstep.MessageQueue;
import dev.lockstep.junit.DevNode;
import dev.lockstep.junit.LockstepExtension;
import dev.lockstep.spring.cache.LockstepCacheAutoConfiguration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.health.contributor.Status;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.cache.CacheManager;
import org.springframework.integration.support.locks.LockRegistry;

/** Listeners, health, and what happens without the optional parts of Spring. */
@ExtendWith(LockstepExtension.class)
class AutoConfigurationTest {
    private static ApplicationContextRunner runner(DevNode node) {
        return new ApplicationContextRunner()
                .withConfiguration(AutoConfigurations.of(
                        LockstepAutoConfiguration.class, LockstepCacheAutoConfiguration.class))
                .withPropertyValues("lockstep.endpoints=" + node.clientAddress(), "lockstep.request-timeout=3s");
    }

    @Test
    void aListenerFinishesItsMessagesWhenTheApplicationStops(DevNode node) {
        Shipping shipping = new Shipping();
        MessageQueue orders = node.client().queue("orders").declare();
        runner(node).withPropertyValues("shop.queue=orders").withBean(Shipping.class, () -> shipping).run(context -> {
            IntStream.range(0, 10).mapToObj(at -> "order " + at).forEach(orders.producer()::publish);
            await().forever().until(() -> shipping.begun.size() == 8);

            ListenerContainer listeners = context.getBean(ListenerContainer.class);
            Thread closing = Thread.ofPlatform().start(context::close);
            await().forever().until(() -> !listeners.isRunning());
            assertThat(orders.depth().inFlight()).isEqualTo(8);
            shipping.finish.countDown();
            closing.join();
            assertThat(List.of(orders.depth().ready(), orders.depth().inFlight())).containsExactly(2L, 0L);
            assertThat(shipping.begun).hasSize(8).allMatch(text -> text.startsWith("order "));
        });
    }

    @Test
    void aRefusedListenerTriesAgainAndHealthFollowsItAndTheCluster(DevNode node) {
        Shipping shipping = new Shipping();
        shipping.finish.countDown();
        runner(node).withPropertyValues("shop.queue=orders").withBean(Shipping.class, () -> shipping).run(context -> {
            HealthIndicator health = context.getBean(HealthIndicator.class);
            await().forever().until(() -> health.health().getStatus().equals(Status.DOWN));
            assertThat(health.health().getDetails().get("refusedListeners")).asString().contains("orders=");

            node.client().queue("orders").declare().producer().publish("order 1");
            await().forever().until(() -> shipping.begun.equals(List.of("order 1")));
            await().forever().until(() -> health.health().getStatus().equals(Status.UP));

            // The application stops while the listener waits for its next try.
            node.client().queue("orders").delete();
            await().forever().until(() -> health.health().getStatus().equals(Status.DOWN));
        });
        runner(node).withBean(Declaring.class)
                .run(context -> assertThat(node.client().queue("declared").depth().ready()).isZero());
        runner(node).run(context -> {
            node.close();
            assertThat(context.getBean(HealthIndicator.class).health().getStatus()).isEqualTo(Status.DOWN);
        });
    }

    @Test
    void optionalPartsNeedTheirClassesAndAWrongListenerFailsTheStart(DevNode node) {
        runner(node).withClassLoader(new FilteredClassLoader(LockRegistry.class, HealthIndicator.class))
                .run(context -> assertThat(context).hasSingleBean(LockstepClient.class)
                        .doesNotHaveBean(LockRegistry.class).doesNotHaveBean(HealthIndicator.class)
                        .doesNotHaveBean(CacheManager.class));
        runner(node).withBean(ReturnsEarly.class)
                .run(context -> assertThat(context).getFailure().hasMessageContaining("must return void"));
    }

    static class Shipping {
        final List<String> begun = new CopyOnWriteArrayList<>();
        final CountDownLatch finish = new CountDownLatch(1);

        @LockstepListener(queue = "${shop.queue}", concurrency = 8)
        void ship(String order) throws InterruptedException {
            begun.add(order);
            finish.await();
        }
    }

    static class Declaring {
        @LockstepListener(queue = "declared", declare = true)
        void ship(byte[] order) {}
    }

    static class ReturnsEarly {
        @LockstepListener(queue = "orders")
        CompletableFuture<Void> ship(String order) {
            return new CompletableFuture<>();
        }
    }
}
