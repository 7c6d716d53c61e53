package dev.lockstep;

/** Any error of the client. Its subclasses say what a caller can conclude. */
public class LockstepException extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final String reason;

    LockstepException(String reason, String message, Throwable cause) {
        super(message, cause);
        this.reason = reason;
    }

    /** One of the manual's error reasons, such as {@code QUEUE_NOT_FOUND}, or empty if none applies. */
    public String reason() {
        return reason;
    }
}
