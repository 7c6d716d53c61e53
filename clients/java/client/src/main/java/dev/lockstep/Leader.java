package dev.lockstep;

import java.util.Optional;

/** Who leads an election, and the value that it has published. */
public record Leader(String sessionId, long token, String value) {
    static Optional<Leader> read(Fields leader) {
        return Optional.ofNullable(leader)
                .map(it -> new Leader(it.text("session"), it.number("token"), it.text("value")));
    }
}
