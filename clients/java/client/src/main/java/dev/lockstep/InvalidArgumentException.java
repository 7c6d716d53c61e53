package dev.lockstep;

/** The argument that the message names is wrong. Nothing was done. */
public final class InvalidArgumentException extends LockstepException {
    private static final long serialVersionUID = 1;

    InvalidArgumentException(String message) {
        super("INVALID_ARGUMENT", message, null);
    }
}
