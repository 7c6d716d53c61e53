package dev.lockstep;

/** No node answered in time. Nothing was done. */
public final class UnreachableException extends LockstepException {
    private static final long serialVersionUID = 1;

    UnreachableException(String message) {
        super("", message, null);
    }
}
