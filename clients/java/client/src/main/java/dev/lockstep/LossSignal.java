package dev.lockstep;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;

/**
 * Tells the application that a session, a hold or a lease is gone. The bridge is asked only once somebody listens.
 *
 * <p>Invariant: it fires for every end but the one that the application asked for, which cancels it.
 */
final class LossSignal {
    private final Handle handle;
    private final String operation;
    private final Supplier<LockstepException> closed;
    /** The cause, or null after an end that was asked for. */
    private final CompletableFuture<LockstepException> outcome = new CompletableFuture<>();
    private final AtomicBoolean isListening = new AtomicBoolean();
    private final AtomicBoolean isEnding = new AtomicBoolean();

    /** {@code closed} makes the cause for an object that has ended with its client or its consumer. */
    LossSignal(Handle handle, String operation, Supplier<LockstepException> closed) {
        this.handle = handle;
        this.operation = operation;
        this.closed = closed;
    }

    /** A new future each time, so that one listener's timeout or slow callback does not touch another's. */
    CompletableFuture<LockstepException> listen() {
        if (isListening.compareAndSet(false, true) && !isEnding.get()) {
            handle.call(operation).start().reply.thenAccept(this::onReply);
        }
        CompletableFuture<LockstepException> future = new CompletableFuture<>();
        Runnable tell = () -> Optional.ofNullable(outcome.join())
                .ifPresentOrElse(future::complete, () -> future.cancel(false));
        if (outcome.isDone()) {
            tell.run();
        } else {
            outcome.thenRun(() -> handle.bridge.signals.execute(tell));
        }
        return future;
    }

    private void onReply(Object reply) {
        if (reply instanceof Failure failure && !failure.kind().equals("closed")) {
            outcome.complete(failure.toException());
        } else if (!isEnding.get()) {
            outcome.complete(closed.get());
        }
    }

    boolean isEnding() {
        return isEnding.get();
    }

    /** Claims the end for the caller, who then calls {@link #end}. False if somebody else has. */
    boolean beginEnd() {
        return isEnding.compareAndSet(false, true);
    }

    /** Takes the reply to the call that has ended the object, and returns what its caller should throw, or null. */
    LockstepException end(Object reply) {
        LockstepException error = reply instanceof Failure failure ? failure.toException() : null;
        error = error instanceof ClosedException ? closed.get() : error;
        outcome.complete(error instanceof SessionLostException || error instanceof RefusedException ? error : null);
        return error;
    }

    /** Makes the call that ends the object. False if it has ended before. */
    boolean endWith(Call call) {
        if (!beginEnd()) {
            return false;
        }
        Object reply = call.outcome();
        if (reply instanceof Failure failure && failure.kind().equals("invalidArgument")) {
            // Nothing was done, so the application can try again.
            isEnding.set(false);
            throw failure.toException();
        }
        LockstepException error = end(reply);
        if (error != null) {
            throw error;
        }
        return true;
    }

    /** Starts the call that ends the object, after {@link #beginEnd}. The future is the application's. */
    CompletableFuture<Void> endLater(Call call) {
        CompletableFuture<Void> future = new CompletableFuture<>();
        call.start().reply.thenApply(this::end).thenAcceptAsync(error -> Optional.ofNullable(error)
                .ifPresentOrElse(future::completeExceptionally, () -> future.complete(null)), handle.bridge.callbacks);
        return future;
    }
}
