package programs;

import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;

/** The programs' assertions. */
final class Checks {
    /** For one step, on a loaded machine. */
    static final int LIMIT_MS = 90_000;

    private Checks() {}

    static void equal(Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) {
            throw new AssertionError("expected " + expected + ", but got " + actual);
        }
    }

    static void next(Object expected, BlockingQueue<?> queue) throws InterruptedException {
        equal(expected, queue.poll(LIMIT_MS, TimeUnit.MILLISECONDS));
    }

    static void until(String what, BooleanSupplier condition) throws InterruptedException {
        for (long end = System.currentTimeMillis() + LIMIT_MS; !condition.getAsBoolean(); Thread.sleep(20)) {
            if (System.currentTimeMillis() > end) {
                throw new AssertionError(what + ": not in time");
            }
        }
    }
}
