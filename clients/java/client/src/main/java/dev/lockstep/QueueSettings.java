package dev.lockstep;

import java.time.Duration;
import java.util.Map;

/** The settings of a queue, which the manual explains. Each method returns a changed copy. */
public final class QueueSettings extends Options {
    /** The defaults. */
    public QueueSettings() {
        this(Map.of());
    }

    private QueueSettings(Map<String, Object> fields) {
        super(fields);
    }

    /** How many partitions share its messages. */
    public QueueSettings partitions(int count) {
        return new QueueSettings(with("partitions", count));
    }

    /** How long a message stays leased to a consumer that has fallen silent. */
    public QueueSettings visibility(Duration timeout) {
        return new QueueSettings(with("visibility", timeout));
    }

    /** After so many failed tries a message is a dead letter. {@code Long.MAX_VALUE} is no limit. */
    public QueueSettings maxDeliveries(long tries) {
        return new QueueSettings(with("maxDeliveries", limit(tries)));
    }

    /** The queue that gets its dead letters, or empty for none. */
    public QueueSettings deadLetterQueue(String name) {
        return new QueueSettings(with("deadLetterQueue", name));
    }

    /** Only one consumer at a time gets messages. */
    public QueueSettings singleActiveConsumer(boolean isSingle) {
        return new QueueSettings(with("singleActiveConsumer", isSingle));
    }

    /** A paused queue delivers nothing. */
    public QueueSettings paused(boolean isPaused) {
        return new QueueSettings(with("paused", isPaused));
    }

    /** Refuses the queue unless every node encrypts its disk. */
    public QueueSettings requireEncryption(boolean isRequired) {
        return new QueueSettings(with("requireEncryption", isRequired));
    }

    /** The most messages that it holds. {@code Long.MAX_VALUE} is no limit. */
    public QueueSettings maxLength(long messages) {
        return new QueueSettings(with("maxLength", limit(messages)));
    }

    /** The most bytes that it holds. {@code Long.MAX_VALUE} is no limit. */
    public QueueSettings maxBytes(long bytes) {
        return new QueueSettings(with("maxBytes", limit(bytes)));
    }

    /** What happens when it is full. */
    public QueueSettings overflow(Overflow overflow) {
        return new QueueSettings(with("overflow", word(overflow)));
    }

    /** The largest message that it takes. */
    public QueueSettings maxMessageBytes(int bytes) {
        return new QueueSettings(with("maxMessageBytes", bytes));
    }

    /** How long it remembers the id of a message, to drop duplicates. */
    public QueueSettings idWindow(Duration window) {
        return new QueueSettings(with("idWindow", window));
    }

    /** The most messages that are delivered and unsettled at a time. */
    public QueueSettings maxInFlight(int messages) {
        return new QueueSettings(with("maxInFlight", messages));
    }

    /** How long it keeps a message. {@code ChronoUnit.FOREVER.getDuration()} is no limit. */
    public QueueSettings retention(Duration limit) {
        return new QueueSettings(with("retention", limit));
    }

    /** Whether a lease that runs out counts as a failed try. */
    public QueueSettings countTimeouts(boolean counts) {
        return new QueueSettings(with("countTimeouts", counts));
    }

    /** The delay after the first failed try, which doubles with each. Zero takes the setting back. */
    public QueueSettings minBackoff(Duration delay) {
        return new QueueSettings(with("minBackoff", delay));
    }

    /** The longest such delay. Zero takes the setting back. */
    public QueueSettings maxBackoff(Duration delay) {
        return new QueueSettings(with("maxBackoff", delay));
    }

    /** A try fails after this time at the latest. {@code ChronoUnit.FOREVER.getDuration()} is no limit. */
    public QueueSettings attemptTimeout(Duration limit) {
        return new QueueSettings(with("attemptTimeout", limit));
    }

    /** Whether a dead letter holds back its key until it is redriven or deleted. */
    public QueueSettings deadLettersBlockKey(boolean blocks) {
        return new QueueSettings(with("deadLettersBlockKey", blocks));
    }

    /** Whether the cluster refuses to delete the queue. */
    public QueueSettings deletionProtection(boolean isProtected) {
        return new QueueSettings(with("deletionProtection", isProtected));
    }

    /** Adds a note of your own. */
    public QueueSettings label(String name, String value) {
        return new QueueSettings(withPair("labels", name, value));
    }

    /** What a full queue does with a new message. */
    public enum Overflow { REJECT, DROP_OLDEST }
}
