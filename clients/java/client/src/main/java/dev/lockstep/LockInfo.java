package dev.lockstep;

import java.time.Instant;
import java.util.List;

/** A lock as the cluster sees it. {@code holders} lists at most 100 of them. */
public record LockInfo(String name, int holderCount, int waiterCount, List<Holder> holders) {
    static LockInfo read(Fields it) {
        List<Holder> holders = it.each("holders", holder -> new Holder(holder.text("session"), holder.text("owner"),
                holder.number("token"), holder.flag("shared"), holder.instant("since").orElse(Instant.EPOCH),
                holder.text("value")));
        return new LockInfo(it.text("name"), it.count("holderCount"), it.count("waiterCount"), holders);
    }

    /** One holder. Only the leader of an election has a {@code value}. */
    public record Holder(String sessionId, String owner, long token, boolean shared, Instant since, String value) {}
}
