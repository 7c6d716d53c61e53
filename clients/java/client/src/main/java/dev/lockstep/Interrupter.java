package dev.lockstep;

/**
 * Interrupts a handler whose message is lost, as at its queue's attempt timeout.
 *
 * <p>Invariant: no interrupt comes after the handler has ended, and an interrupted handler never counts as a success.
 */
final class Interrupter {
    private final Thread thread = Thread.currentThread();
    private boolean hasEnded;
    private boolean hasInterrupted;

    private Interrupter() {}

    /** Runs the handler on this thread. */
    static void run(Handler<Delivery> handler, Delivery delivery) throws Exception {
        Interrupter interrupter = new Interrupter();
        delivery.lost().thenAccept(interrupter::interrupt);
        Exception failure = null;
        boolean wasInterrupted;
        try {
            handler.handle(delivery);
        } catch (Exception e) {
            failure = e;
        } finally {
            wasInterrupted = interrupter.end();
        }
        if (wasInterrupted) {
            LeaseLostException lost = new LeaseLostException(
                    "the handler was interrupted: its attempt has timed out, or its lease is lost");
            if (failure != null) {
                // Its stack trace shows where the handler hung.
                lost.addSuppressed(failure);
            }
            throw lost;
        } else if (failure != null) {
            throw failure;
        }
    }

    /** Any other cause is the refusal of the handler's own verdict, which that has thrown already. */
    private synchronized void interrupt(LockstepException cause) {
        if (!hasEnded && cause instanceof LeaseLostException) {
            hasInterrupted = true;
            thread.interrupt();
        }
    }

    private synchronized boolean end() {
        hasEnded = true;
        return hasInterrupted;
    }
}
