package dev.lockstep;

/** {@link Cache#getOrLoad} has waited for the loader of another caller, which failed. */
public final class OtherLoaderException extends LockstepException {
    private static final long serialVersionUID = 1;

    OtherLoaderException(String message) {
        super("", message, null);
    }
}
