package dev.lockstep;

/** An error of the bridge. The thread that takes the result makes the exception, so its stack trace shows the call. */
record Failure(String kind, String reason, String message) {
    /** Returns the result, unless it is a failure. */
    static Object check(Object result) {
        if (result instanceof Failure failure) {
            throw failure.toException();
        }
        return result;
    }

    LockstepException toException() {
        return switch (kind) {
            case "invalidArgument" -> new InvalidArgumentException(message);
            case "refused" -> refusal();
            case "unreachable" -> new UnreachableException(message);
            case "unknownOutcome" -> new UnknownOutcomeException(reason, message, null);
            case "sessionLost" -> new SessionLostException(message);
            case "closed" -> new ClosedException(message);
            case "otherLoader" -> new OtherLoaderException(message);
            default -> new LockstepException(reason, message, null);
        };
    }

    private RefusedException refusal() {
        return switch (reason) {
            case "LOCK_UNAVAILABLE", "WAIT_TIMEOUT" -> new LockTimeoutException(reason, message);
            case "DEADLOCK", "UPGRADE_DEADLOCK" -> new DeadlockException(reason, message);
            case "LEASE_LOST" -> new LeaseLostException(message);
            default -> new RefusedException(reason, message);
        };
    }
}
