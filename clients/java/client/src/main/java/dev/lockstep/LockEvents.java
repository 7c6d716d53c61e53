package dev.lockstep;

import java.util.Locale;

/** Reads the events of a watch of locks. It is apart because an interface has only public methods. */
final class LockEvents {
    private LockEvents() {}

    static LockEvent read(Fields it) {
        String kind = it.text("kind");
        return switch (kind) {
            case "began" -> new LockEvent.Began(it.count("shard"), it.flag("historyLost"));
            case "current" -> new LockEvent.Current(it.count("shard"));
            case "interrupted" -> new LockEvent.Interrupted(it.text("cause"));
            case "resumed" -> new LockEvent.Resumed();
            case "otherCluster" -> new LockEvent.OtherCluster();
            default -> new LockEvent.Changed(LockEvent.Kind.valueOf(kind.toUpperCase(Locale.ROOT)), it.text("name"),
                    it.text("session"), it.text("owner"), it.number("token"), it.flag("shared"), it.text("value"),
                    it.count("shard"));
        };
    }
}
