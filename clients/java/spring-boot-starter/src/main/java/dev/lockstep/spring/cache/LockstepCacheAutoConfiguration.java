package dev.lockstep.spring.cache;

import dev.lockstep.Cache;
import dev.lockstep.LockstepClient;
import dev.lockstep.spring.LockstepAutoConfiguration;
import java.util.ArrayList;
import java.util.List;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.AutoConfigurationPackages;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.cache.CacheManager;
import org.springframework.cache.interceptor.CacheAspectSupport;
import org.springframework.context.annotation.Bean;

/** Serves {@code @EnableCaching}, unless the application has its own cache manager or sets spring.cache.type. */
@AutoConfiguration(after = LockstepAutoConfiguration.class,
        beforeName = "org.springframework.boot.cache.autoconfigure.CacheAutoConfiguration")
@ConditionalOnBean({CacheAspectSupport.class, LockstepClient.class})
@ConditionalOnMissingBean(value = CacheManager.class, name = "cacheResolver")
@ConditionalOnProperty(name = "spring.cache.type", havingValue = "lockstep", matchIfMissing = true)
@EnableConfigurationProperties(LockstepCacheProperties.class)
public final class LockstepCacheAutoConfiguration {
    LockstepCacheAutoConfiguration() {}

    @Bean
    @ConditionalOnMissingBean
    CacheSerializer lockstepCacheSerializer(LockstepCacheProperties properties, ConfigurableListableBeanFactory beans) {
        List<String> packages = new ArrayList<>(properties.trustedPackages());
        if (AutoConfigurationPackages.has(beans)) {
            packages.addAll(AutoConfigurationPackages.get(beans));
        }
        return new FilteringSerializer(packages, beans.getBeanClassLoader());
    }

    @Bean
    LockstepCacheManager cacheManager(
            LockstepClient client, LockstepCacheProperties properties, CacheSerializer serializer) {
        Cache store = client.cache(properties.namespace()).declare();
        if (properties.nearCache() != null) {
            store = store.withNearCache(properties.nearCache().toBytes());
        }
        return new LockstepCacheManager(
                store, serializer, name -> properties.ttls().getOrDefault(name, properties.ttl()));
    }
}
