package dev.lockstep;

import java.lang.invoke.MethodHandle;
import java.lang.invoke.MethodHandles;
import java.lang.invoke.MethodType;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;

/**
 * One call of an operation in {@code clients/bridge/src/operations}, and the ways to wait for its reply.
 *
 * <p>Invariant: a call that nobody waits for any more is freed, so what it is granted is given back.
 */
final class Call {
    /**
     * How long a platform thread waits in native code, where a reply reaches it with one thread switch fewer. It is a
     * few commits long, and delays an interrupt by no more. A virtual thread never waits there: it would be pinned.
     */
    private static final int PATIENCE_MILLIS = 5;
    private static final MethodHandle IS_VIRTUAL = findIsVirtual();

    final long id;
    /** A value or a {@link Failure}. Never handed to the application, whose callbacks would stop all replies. */
    final CompletableFuture<Object> reply = new CompletableFuture<>();

    private final Handle target;
    private Encoder request;
    /** An argument that cannot be sent. It is reported as the reply, so that a future fails as for any other. */
    private Failure refusal;

    Call(Handle target, String operation) {
        this.target = target;
        id = target.bridge.nextId();
        request = new Encoder(operation);
    }

    /** Adds an argument, unless it is null. */
    Call with(String name, Object value) {
        try {
            if (value != null) {
                request.field(name, value);
            }
        } catch (InvalidArgumentException e) {
            refusal = new Failure("invalidArgument", e.reason(), name + ": " + e.getMessage());
        }
        return this;
    }

    Call with(Options options) {
        options.fields.forEach(this::with);
        return this;
    }

    /** Names this thread as the one that will hold the lock, for the search for deadlocks. */
    Call fromThisThread() {
        return with("caller", Thread.currentThread().getId());
    }

    /** Makes the nodes' work a part of the current trace. */
    Call traced() {
        return with("traceparent", target.bridge.tracing.traceparent());
    }

    /** The object that this call has made. */
    Handle made() {
        return new Handle(target.bridge, id);
    }

    Call start() {
        return start(0);
    }

    private Call start(int patienceMillis) {
        byte[] bytes = request.toBytes();
        request = null;
        if (refusal == null) {
            target.bridge.start(this, target.id, bytes, patienceMillis);
        } else {
            reply.complete(refusal);
        }
        return this;
    }

    /** For a wait that may have no end. An interrupt cancels it. */
    Object await() throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        start(patience());
        try {
            return Failure.check(reply.get());
        } catch (InterruptedException e) {
            target.bridge.free(id);
            throw e;
        } catch (ExecutionException e) {
            throw new IllegalStateException(e);
        }
    }

    /** For a request with a time limit. An interrupt cancels it, and stays set. */
    Object execute() {
        try {
            return await();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new UnknownOutcomeException(
                    "UNKNOWN_OUTCOME", "the thread was interrupted: the call may have taken effect", e);
        }
    }

    /** For what must be done even by an interrupted thread, such as a release, and for what never waits. */
    Object join() {
        return Failure.check(outcome());
    }

    /** As {@link #join}, but returns a {@link Failure} instead of throwing. */
    Object outcome() {
        return start(patience()).reply.join();
    }

    /** As {@link #join}, for a call that closes its target. That it is closed already is no error. */
    void closeTarget() {
        if (outcome() instanceof Failure failure && !failure.kind().equals("closed")) {
            throw failure.toException();
        }
    }

    /** Starts the call. Whoever cancels or completes the future before the reply comes cancels the call. */
    <T> CompletableFuture<T> async(Function<Object, T> read) {
        Result<T> future = new Result<>();
        if (start().reply.isDone()) {
            deliver(future, read);
        } else {
            reply.thenRun(() -> target.bridge.callbacks.execute(() -> deliver(future, read)));
        }
        return future;
    }

    private <T> void deliver(Result<T> result, Function<Object, T> read) {
        try {
            T value = read.apply(Failure.check(reply.join()));
            if (!result.succeed(value) && value instanceof Hold hold) {
                hold.discard();
            }
        } catch (RuntimeException | Error e) {
            result.completeExceptionally(e);
        }
    }

    private static int patience() {
        try {
            return (boolean) IS_VIRTUAL.invokeExact(Thread.currentThread()) ? 0 : PATIENCE_MILLIS;
        } catch (Throwable e) {
            throw new IllegalStateException(e);
        }
    }

    /** Java 17 lacks the method. */
    private static MethodHandle findIsVirtual() {
        try {
            return MethodHandles.lookup().findVirtual(Thread.class, "isVirtual", MethodType.methodType(boolean.class));
        } catch (ReflectiveOperationException e) {
            return MethodHandles.dropArguments(MethodHandles.constant(boolean.class, false), 0, Thread.class);
        }
    }

    /** Frees the call only if it was this completion that took effect, so a lock that was handed out stays held. */
    private final class Result<T> extends CompletableFuture<T> {
        boolean succeed(T value) {
            return super.complete(value);
        }

        @Override
        public boolean complete(T value) {
            return freeIf(super.complete(value));
        }

        @Override
        public boolean completeExceptionally(Throwable error) {
            return freeIf(super.completeExceptionally(error));
        }

        @Override
        public boolean cancel(boolean mayInterruptIfRunning) {
            return freeIf(super.cancel(mayInterruptIfRunning));
        }

        private boolean freeIf(boolean isAbandoned) {
            if (isAbandoned) {
                target.bridge.free(id);
            }
            return isAbandoned;
        }
    }
}
