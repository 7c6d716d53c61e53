package dev.lockstep;

/** What a watch of locks reports. Most programs need only {@link Changed}. */
public sealed interface LockEvent {
    /** How a holder has changed. {@code UNKNOWN} is a change that only a newer version knows. */
    enum Kind { PRESENT, ACQUIRED, CONVERTED, PROCLAIMED, RELEASED, UNKNOWN }

    /** A holder was there when the watch began, or has changed since. */
    record Changed(
            Kind kind, String name, String sessionId, String owner, long token, boolean shared, String value, int shard)
            implements LockEvent {}

    /** A shard's present holders follow. With {@code historyLost}, forget what you knew of that shard. */
    record Began(int shard, boolean historyLost) implements LockEvent {}

    /** All present holders of a shard were reported. */
    record Current(int shard) implements LockEvent {}

    /** The watch has no node for now, and goes on trying. */
    record Interrupted(String cause) implements LockEvent {}

    /** The watch has a node again. */
    record Resumed() implements LockEvent {}

    /** Another cluster answers now, as after a restore. Forget all that you knew. */
    record OtherCluster() implements LockEvent {}
}
