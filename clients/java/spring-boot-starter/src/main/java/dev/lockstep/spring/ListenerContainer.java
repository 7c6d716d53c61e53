package dev.lockstep.spring;

import dev.lockstep.Delivery;
import dev.lockstep.Handler;
import dev.lockstep.LockstepClient;
import dev.lockstep.spring.Listener.Endpoint;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ThreadFactory;
import java.util.function.Function;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.context.SmartLifecycle;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.scheduling.annotation.Async;
import org.springframework.util.ReflectionUtils;

/** Runs a worker for each {@link LockstepListener}. It stops before any bean is destroyed, so handlers can finish. */
final class ListenerContainer implements SmartInitializingSingleton, SmartLifecycle {
    private static final Map<Class<?>, Function<Delivery, Object>> ARGUMENTS =
            Map.of(Delivery.class, delivery -> delivery, String.class, Delivery::text, byte[].class, Delivery::data);

    private final LockstepClient client;
    private final ConfigurableListableBeanFactory beans;
    /** Null for platform threads. */
    private final ThreadFactory threads;
    private final List<Endpoint> endpoints = new ArrayList<>();
    private final List<Listener> running = new CopyOnWriteArrayList<>();

    ListenerContainer(LockstepClient client, ConfigurableListableBeanFactory beans, ThreadFactory threads) {
        this.client = client;
        this.beans = beans;
        this.threads = threads;
    }

    @Override
    public void afterSingletonsInstantiated() {
        MethodIntrospector.MetadataLookup<LockstepListener> lookup =
                method -> AnnotatedElementUtils.findMergedAnnotation(method, LockstepListener.class);
        for (String name : beans.getBeanNamesForType(Object.class, true, false)) {
            Class<?> type =
                    ScopedProxyUtils.isScopedTarget(name) ? null : AutoProxyUtils.determineTargetClass(beans, name);
            if (type != null && AnnotationUtils.isCandidateClass(type, LockstepListener.class)) {
                MethodIntrospector.selectMethods(type, lookup).forEach((method, settings) -> endpoints.add(new Endpoint(
                        client.queue(beans.resolveEmbeddedValue(settings.queue())), settings,
                        handler(beans.getBean(name), method))));
            }
        }
    }

    private static Handler<Delivery> handler(Object bean, Method method) {
        Function<Delivery, Object> argument =
                method.getParameterCount() == 1 ? ARGUMENTS.get(method.getParameterTypes()[0]) : null;
        // A future or an asynchronous call would have its message acknowledged before the work is done.
        if (argument == null || method.getReturnType() != void.class
                || AnnotatedElementUtils.hasAnnotation(method, Async.class)) {
            throw new IllegalStateException("the @LockstepListener " + method + " must return void,"
                    + " have one parameter of the type Delivery, String or byte[], and not be @Async");
        }
        // Through the bean's proxy, so that a transaction commits before the acknowledgement.
        Method invocable = AopUtils.selectInvocableMethod(method, bean.getClass());
        ReflectionUtils.makeAccessible(invocable);
        return delivery -> {
            try {
                invocable.invoke(bean, argument.apply(delivery));
            } catch (InvocationTargetException e) {
                ReflectionUtils.rethrowException(e.getTargetException());
            }
        };
    }

    @Override
    public void start() {
        // All first, so that no handler runs in an application that fails to start.
        endpoints.forEach(Endpoint::declareIfAsked);
        endpoints.forEach(it -> running.add(Listener.start(it, threads)));
    }

    @Override
    public void stop() {
        stopAll().join();
    }

    @Override
    public void stop(Runnable callback) {
        stopAll().thenRun(callback);
    }

    private CompletableFuture<Void> stopAll() {
        CompletableFuture<?>[] stopped = running.stream().map(Listener::stop).toArray(CompletableFuture<?>[]::new);
        running.clear();
        return CompletableFuture.allOf(stopped);
    }

    @Override
    public boolean isRunning() {
        return !running.isEmpty();
    }

    /** The queues whose listeners the cluster refuses, and why. */
    Map<String, String> refusals() {
        Map<String, String> refusals = new HashMap<>();
        running.forEach(it -> refusals.computeIfAbsent(it.queue(), queue -> it.refusal()));
        return refusals;
    }
}
