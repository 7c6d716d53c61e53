package dev.lockstep.spring;

import dev.lockstep.LockstepClient;
import dev.lockstep.OpenTelemetryTracing;
import dev.lockstep.Tracing;
import io.opentelemetry.api.OpenTelemetry;
import java.util.Optional;
import java.util.concurrent.ThreadFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.health.autoconfigure.contributor.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.thread.Threading;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;
import org.springframework.core.task.VirtualThreadTaskExecutor;
import org.springframework.integration.support.locks.LockRegistry;

/** The client and its listeners; and a lock registry, a health indicator and traces if their classes are there. */
@AutoConfiguration
@EnableConfigurationProperties(LockstepProperties.class)
public final class LockstepAutoConfiguration {
    LockstepAutoConfiguration() {}

    @Bean
    @ConditionalOnMissingBean
    LockstepClient lockstepClient(LockstepProperties properties, ObjectProvider<Tracing> tracing) {
        return LockstepClient.connect(properties.toOptions().tracing(tracing.getIfUnique()));
    }

    @Bean
    ListenerContainer lockstepListeners(
            LockstepClient client, ConfigurableListableBeanFactory beans, Environment environment) {
        ThreadFactory threads = Threading.VIRTUAL.isActive(environment)
                ? new VirtualThreadTaskExecutor("lockstep-listener-").getVirtualThreadFactory() : null;
        return new ListenerContainer(client, beans, threads);
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(LockRegistry.class)
    static class Locks {
        @Bean
        @ConditionalOnMissingBean(LockRegistry.class)
        LockstepLockRegistry lockstepLockRegistry(LockstepClient client) {
            return new LockstepLockRegistry(client, "");
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(HealthIndicator.class)
    static class Health {
        @Bean
        @ConditionalOnEnabledHealthIndicator("lockstep")
        @ConditionalOnMissingBean(name = "lockstepHealthIndicator")
        HealthIndicator lockstepHealthIndicator(LockstepClient client, ListenerContainer listeners) {
            return new LockstepHealthIndicator(client, listeners);
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(OpenTelemetry.class)
    static class Traces {
        /** Null without such a bean, which leaves the client with the global instance. */
        @Bean
        @ConditionalOnMissingBean
        Tracing lockstepTracing(ObjectProvider<OpenTelemetry> openTelemetry) {
            return Optional.ofNullable(openTelemetry.getIfUnique()).map(OpenTelemetryTracing::of).orElse(null);
        }
    }
}
