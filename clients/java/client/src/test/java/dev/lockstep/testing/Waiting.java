package dev.lockstep.testing;

import static org.assertj.core.api.Assertions.assertThat;

import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;

/** Waits for conditions, and runs what blocks in the background. */
public final class Waiting {
    /** Several elections on a busy machine. */
    public static final Duration LIMIT = Duration.ofSeconds(45);

    private static final Duration POLL = Duration.ofMillis(20);

    private Waiting() {}

    /** Repeats a question until it has this answer. */
    public static void until(Object expected, Callable<?> question) throws Exception {
        long giveUp = System.nanoTime() + LIMIT.toNanos();
        Object answer = question.call();
        while (!Objects.equals(answer, expected) && System.nanoTime() - giveUp < 0) {
            Thread.sleep(POLL);
            answer = question.call();
        }
        assertThat(answer).isEqualTo(expected);
    }

    /** Runs a task on a virtual thread. Cancelling it interrupts that thread. */
    public static <T> Future<T> background(Callable<T> task) {
        FutureTask<T> future = new FutureTask<>(task);
        Thread.ofVirtual().start(future);
        return future;
    }

    /** The future's value, within the limit. */
    public static <T> T result(Future<T> future) throws Exception {
        return future.get(LIMIT.toSeconds(), TimeUnit.SECONDS);
    }
}
