package dev.lockstep;

import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;

/**
 * One client's side of {@code clients/bridge}: it numbers calls, and hands each reply to its call.
 *
 * <p>Invariant: the thread that fetches replies runs no code of the application, not even its logger.
 */
final class Bridge {
    static final System.Logger LOG = System.getLogger("dev.lockstep");

    /** Stands in place of a call's number. */
    private static final long WARNING = 0;
    /** Bounds the warnings that wait for a stuck logger. Later ones are dropped. */
    private static final int MAX_WAITING_WARNINGS = 64;

    final Tracing tracing;
    final CallbackPool callbacks = new CallbackPool("lockstep-callback");
    /** Apart, so that the news of a loss never waits in line behind results. */
    final CallbackPool signals = new CallbackPool("lockstep-signal");

    private final long client;
    private final AtomicLong lastId = new AtomicLong();
    private final Map<Long, Call> running = new ConcurrentHashMap<>();
    private final AtomicInteger waitingWarnings = new AtomicInteger();
    private final long closeId = nextId();
    private final CompletableFuture<Void> ended = new CompletableFuture<>();

    Bridge(Tracing tracing) {
        this.tracing = tracing;
        NativeLibrary.load();
        client = (Long) Failure.check(new Decoder(NativeLibrary.open()).value());
        Thread thread = new Thread(null, this::fetchEvents, "lockstep-events", 0, false);
        thread.setDaemon(true);
        thread.start();
    }

    long nextId() {
        return lastId.incrementAndGet();
    }

    void start(Call call, long target, byte[] request, int patienceMillis) {
        // First, because the reply can come before the native method returns.
        running.put(call.id, call);
        boolean isRunning = false;
        try {
            byte[] result = NativeLibrary.call(client, call.id, target, request, patienceMillis);
            isRunning = result == null;
            if (!isRunning) {
                call.reply.complete(new Decoder(result).value());
            }
        } finally {
            if (!isRunning) {
                running.remove(call.id);
            }
        }
    }

    /** Cancels a call, or drops the object that it has made. */
    void free(long id) {
        running.remove(id);
        NativeLibrary.free(client, id);
    }

    /** Returns once the native thread has ended. */
    void close() {
        NativeLibrary.close(client, closeId);
        ended.join();
    }

    private void fetchEvents() {
        try {
            boolean isOpen = true;
            while (isOpen) {
                isOpen = dispatch(new Decoder(NativeLibrary.awaitEvents(client)));
            }
        } finally {
            // Calls are left only after an error such as a full heap, which may have cost their replies.
            NativeLibrary.destroy(client);
            Failure failure = new Failure("unknownOutcome", "UNKNOWN_OUTCOME", "the client ended during the call");
            running.values().forEach(call -> call.reply.complete(failure));
            ended.complete(null);
        }
    }

    /** False after the last event. */
    private boolean dispatch(Decoder events) {
        while (events.hasEvent()) {
            long id = events.callId();
            Object value = events.value();
            if (id == closeId) {
                return false;
            } else if (id == WARNING) {
                warn((String) value);
            } else {
                Call call = running.remove(id);
                if (call != null) {
                    call.reply.complete(value);
                }
            }
        }
        return true;
    }

    /** Logs on another thread. */
    void warn(String text) {
        if (waitingWarnings.getAndUpdate(count -> Math.min(count + 1, MAX_WAITING_WARNINGS)) < MAX_WAITING_WARNINGS) {
            callbacks.execute(() -> {
                try {
                    LOG.log(System.Logger.Level.WARNING, text);
                } finally {
                    waitingWarnings.decrementAndGet();
                }
            });
        }
    }
}
