package dev.lockstep;

/**
 * What a {@link Worker} does with each message or period.
 *
 * @param <T> a {@link Delivery} or a {@link JobRun}
 */
@FunctionalInterface
public interface Handler<T> {
    /** Returning means that the work is done. After an exception it is tried again later. */
    void handle(T work) throws Exception;
}
