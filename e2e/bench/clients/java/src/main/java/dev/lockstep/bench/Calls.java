package dev.lockstep.bench;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.LongAdder;
import java.util.stream.IntStream;

/** Makes calls with one library, for the row `java` of bench-table. It takes the orders that the README describes. */
final class Calls {
    private static final byte[] VALUE = "v".repeat(100).getBytes(US_ASCII);
    private static final int MOST_CALLERS = 64;
    /** How many locks each caller takes in turn. */
    private static final int OWN_LOCKS = 8;
    /** A prime, so that steps of this size visit all keys out of order. */
    private static final int STRIDE = 7919;

    private static final int PREFETCH = 256;
    /** Publishers wait while so many messages are not handled, so that they cannot outrun the consumer. */
    private static final int MOST_BACKLOG = 1000;

    private final Library library;
    private final List<String> keys;
    private final LongAdder done = new LongAdder();
    private final Semaphore room = new Semaphore(MOST_BACKLOG);
    private boolean isFilled;
    private boolean isConsuming;

    /** One call of one caller. */
    private interface Step {
        void run(int caller, long turn) throws Exception;
    }

    private interface Work {
        void run(int caller) throws Exception;
    }

    private Calls(Library library, int keys) {
        this.library = library;
        this.keys = IntStream.range(0, keys).mapToObj(number -> "key/" + number).toList();
    }

    static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((_, error) -> fail(error));
        if (args.length != 3) {
            throw new IllegalArgumentException("usage: java @java.args LIBRARY ADDRESS[,ADDRESS] KEYS");
        }
        try (var library = Library.connect(args[0], List.of(args[1].split(",")))) {
            var calls = new Calls(library, Integer.parseInt(args[2]));
            for (String order; (order = IO.readln("ready\n")) != null; ) {
                var words = order.split(" ");
                calls.measure(
                        calls.prepare(words[0]),
                        Integer.parseInt(words[1]),
                        Double.parseDouble(words[2]),
                        Double.parseDouble(words[3]));
            }
        }
    }

    private Step prepare(String call) throws Exception {
        return switch (library) {
            case Library.Locks locks when call.equals("lock") -> lock(locks);
            case Library.Cache cache when call.equals("get") -> get(cache);
            case Library.Cache cache when call.equals("put") -> put(cache);
            case Library.Queue queue when call.equals("queue") -> queue(queue);
            default -> throw new IllegalArgumentException("this library has no call " + call);
        };
    }

    private Step lock(Library.Locks locks) {
        return (caller, turn) -> {
            locks.lockAndRelease("lock/" + caller + "/" + turn % OWN_LOCKS);
            done.increment();
        };
    }

    private Step get(Library.Cache cache) throws InterruptedException {
        fill(cache);
        return (caller, turn) -> {
            var found = cache.get(key(caller, turn));
            if (found == null || found.length != VALUE.length) {
                throw new IllegalStateException(key(caller, turn) + " has lost its value");
            }
            done.increment();
        };
    }

    private Step put(Library.Cache cache) throws InterruptedException {
        fill(cache);
        return (caller, turn) -> {
            cache.put(key(caller, turn), VALUE);
            done.increment();
        };
    }

    private Step queue(Library.Queue queue) throws Exception {
        if (!isConsuming) {
            isConsuming = true;
            queue.consume(PREFETCH, () -> {
                done.increment();
                room.release();
            });
        }
        return (_, _) -> {
            room.acquire();
            queue.publish(VALUE);
        };
    }

    private String key(int caller, long turn) {
        return keys.get((int) ((turn * MOST_CALLERS + caller) * STRIDE % keys.size()));
    }

    private void fill(Library.Cache cache) throws InterruptedException {
        if (!isFilled) {
            isFilled = true;
            join(start(MOST_CALLERS, caller -> {
                for (int at = caller; at < keys.size(); at += MOST_CALLERS) {
                    cache.put(keys.get(at), VALUE);
                }
            }));
        }
    }

    /** Has each caller repeat a step, and reports what completes within the window. */
    private void measure(Step step, int callers, double warmup, double seconds) throws InterruptedException {
        var isStopped = new AtomicBoolean();
        var threads = start(callers, caller -> {
            for (long turn = 0; !isStopped.get(); turn++) {
                step.run(caller, turn);
            }
        });
        Thread.sleep(Math.round(warmup * 1000));
        long before = done.sum();
        long began = System.nanoTime();
        IO.println("begin");
        Thread.sleep(Math.round(seconds * 1000));
        IO.println("end " + (done.sum() - before) + " " + (System.nanoTime() - began) / 1e9);
        isStopped.set(true);
        join(threads);
        room.acquire(MOST_BACKLOG);
        if (room.availablePermits() > 0) {
            throw new IllegalStateException("a message was delivered twice");
        }
        room.release(MOST_BACKLOG);
    }

    private static List<Thread> start(int callers, Work work) {
        return IntStream.range(0, callers)
                .mapToObj(caller -> Thread.startVirtualThread(() -> {
                    try {
                        work.run(caller);
                    } catch (Exception error) {
                        fail(error);
                    }
                }))
                .toList();
    }

    private static void join(List<Thread> threads) throws InterruptedException {
        for (var thread : threads) {
            thread.join();
        }
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        System.exit(1);
    }
}
