package dev.lockstep;

import java.util.Optional;

/** Whether a write's condition held, and the key's version if the cluster has told it. */
public record WriteResult(boolean written, Optional<String> version) {
    static WriteResult read(Object reply) {
        Fields it = (Fields) reply;
        return new WriteResult(it.flag("written"), Optional.ofNullable(it.text("version")));
    }
}
