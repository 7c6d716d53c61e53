package dev.lockstep;

/** The client, or the object whose method was called, is closed. */
public final class ClosedException extends LockstepException {
    private static final long serialVersionUID = 1;

    ClosedException(String message) {
        super("", message, null);
    }
}
