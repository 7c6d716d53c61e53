package dev.lockstep;

/** The lease of a message is over, or the message was settled before. It may be delivered again. */
public final class LeaseLostException extends RefusedException {
    private static final long serialVersionUID = 1;

    LeaseLostException(String message) {
        super("LEASE_LOST", message);
    }
}
