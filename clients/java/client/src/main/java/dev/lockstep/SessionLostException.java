package dev.lockstep;

/** The session is over, and somebody else may hold its locks. */
public final class SessionLostException extends LockstepException {
    private static final long serialVersionUID = 1;

    SessionLostException(String message) {
        super("SESSION_LOST", message, null);
    }

    static SessionLostException withClient() {
        return new SessionLostException("the client was closed, and its sessions and locks ended with it");
    }
}
