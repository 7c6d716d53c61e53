package dev.lockstep;

/** The cluster has refused, for the {@link #reason}. Nothing was done. */
public class RefusedException extends LockstepException {
    private static final long serialVersionUID = 1;

    RefusedException(String reason, String message) {
        super(reason, message, null);
    }
}
