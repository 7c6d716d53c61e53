package dev.lockstep.spring;

import dev.lockstep.Delivery;
import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Calls a bean's method for each message of a queue. Its one parameter is a {@link Delivery}, a {@code String} or a
 * {@code byte[]}, and it returns nothing.
 *
 * <p>A message is acknowledged when the method returns, and tried again later if it throws. When the application
 * stops, running calls get {@code spring.lifecycle.timeout-per-shutdown-phase} to finish. While the cluster refuses
 * the listener, as for a missing queue or right, it tries again every five seconds.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface LockstepListener {
    /** The queue's name, which may have placeholders. */
    String queue();

    /** How many calls run at a time. */
    int concurrency() default 1;

    /** Whether to create the queue with the default settings, unless it exists. That needs {@code queue use}. */
    boolean declare() default false;
}
