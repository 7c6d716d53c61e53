package dev.lockstep;

/** The wait was ended to break a deadlock. Release what you hold, and start over. */
public final class DeadlockException extends RefusedException {
    private static final long serialVersionUID = 1;

    DeadlockException(String reason, String message) {
        super(reason, message);
    }
}
