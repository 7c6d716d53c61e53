package dev.lockstep;

/** Where a message was stored. A {@code duplicate} has the id of an earlier message, and was not stored again. */
public record Published(boolean duplicate, int partition, long sequence) {
    static Published read(Object reply) {
        Fields it = (Fields) reply;
        return new Published(it.flag("duplicate"), it.count("partition"), it.number("sequence"));
    }
}
