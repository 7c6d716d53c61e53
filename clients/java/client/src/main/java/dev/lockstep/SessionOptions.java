package dev.lockstep;

import java.time.Duration;
import java.util.Map;

/** The settings of a session. Each method returns a changed copy. */
public final class SessionOptions extends Options {
    /** The defaults. */
    public SessionOptions() {
        this(Map.of());
    }

    private SessionOptions(Map<String, Object> fields) {
        super(fields);
    }

    /** How long it survives without contact to its client: 1 second to 1 hour, and 10 seconds by default. */
    public SessionOptions ttl(Duration ttl) {
        return new SessionOptions(with("ttl", ttl));
    }

    /** In a deadlock, the session with the lowest priority is the victim. The default is 0. */
    public SessionOptions priority(int priority) {
        return new SessionOptions(with("priority", priority));
    }

    /** Adds a note, which {@code lockstepctl session ls} shows. */
    public SessionOptions label(String name, String value) {
        return new SessionOptions(withPair("labels", name, value));
    }
}
