package dev.lockstep;

/** The call may have taken effect. Check before you repeat it. */
public final class UnknownOutcomeException extends LockstepException {
    private static final long serialVersionUID = 1;

    UnknownOutcomeException(String reason, String message, Throwable cause) {
        super(reason, message, cause);
    }
}
