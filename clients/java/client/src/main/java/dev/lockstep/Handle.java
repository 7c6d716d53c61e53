package dev.lockstep;

import java.lang.ref.Cleaner;

/** The number of an object in the bridge. A running call keeps its target reachable. */
final class Handle {
    static final Cleaner CLEANER = Cleaner.create();

    final Bridge bridge;
    final long id;

    Handle(Bridge bridge, long id) {
        this.bridge = bridge;
        this.id = id;
    }

    Call call(String operation) {
        return new Call(this, operation);
    }

    void free() {
        bridge.free(id);
    }

    /** Has the object freed when this handle is garbage-collected, or when the result is cleaned. */
    Cleaner.Cleanable freeWhenUnreachable() {
        Bridge owner = bridge;
        long number = id;
        return CLEANER.register(this, () -> owner.free(number));
    }

    /** Asks a question that needs no wait, and whose answer is no once the client is closed. */
    boolean test(String operation) {
        return Boolean.TRUE.equals(call(operation).start().reply.join());
    }
}
