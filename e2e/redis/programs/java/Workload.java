package programs;

import java.io.IOException;
import java.io.OutputStream;
import java.util.Arrays;
import java.util.Collection;
import java.util.HashSet;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;

/** Writes the numbers from 0 on, and in the end reads them back. It prints the lines that failover.py judges. */
record Workload(String name, Write write, Supplier<Collection<String>> stored) {
    private static final int PACE_MS = 20;

    /** Returns only if the write was acknowledged. */
    interface Write {
        void number(String number) throws Exception;
    }

    /** Messages are not stored, so only those that arrive count. That shows whether a listener comes back. */
    static Workload ofMessages(String name, Write send, BlockingQueue<String> heard) {
        var arrived = new HashSet<String>();
        Write roundTrip = number -> {
            send.number(number);
            while (!arrived.contains(number)) {
                var message = heard.poll(1, TimeUnit.SECONDS);
                if (message == null) {
                    throw new TimeoutException("the message has not arrived");
                }
                arrived.add(message);
            }
        };
        return new Workload(name, roundTrip, () -> arrived);
    }

    /** Runs them side by side until the input ends. */
    static void run(Workload... workloads) throws IOException, InterruptedException {
        var ended = new AtomicBoolean();
        for (var workload : workloads) {
            IO.println("workload " + workload.name);
        }
        var threads = Arrays.stream(workloads)
                .map(workload -> Thread.ofPlatform().start(() -> workload.repeat(ended)))
                .toList();
        System.in.transferTo(OutputStream.nullOutputStream());
        ended.set(true);
        for (var thread : threads) {
            thread.join();
        }
        for (var workload : workloads) {
            workload.stored.get().forEach(number -> IO.println("stored " + workload.name + " " + number));
        }
    }

    private void repeat(AtomicBoolean ended) {
        for (int number = 0; !ended.get(); number++) {
            try {
                Thread.sleep(PACE_MS);
                write.number(Integer.toString(number));
                IO.println("acknowledged " + name + " " + number);
            } catch (Exception error) {
                IO.println("failed " + name + " " + number + " " + error);
            } catch (AssertionError error) {
                error.printStackTrace();
                System.exit(1);
            }
        }
    }
}
