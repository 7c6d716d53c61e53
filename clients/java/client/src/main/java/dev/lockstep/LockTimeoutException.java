package dev.lockstep;

/** Somebody holds the lock, and it did not become free in time. */
public final class LockTimeoutException extends RefusedException {
    private static final long serialVersionUID = 1;

    LockTimeoutException(String reason, String message) {
        super(reason, message);
    }
}
