package dev.lockstep;

import java.time.Duration;
import java.util.Collections;
import java.util.Map;

/** A message to send. Each method returns a changed copy. */
public final class Message extends Options {
    private static final String TRACEPARENT = "traceparent";

    private Message(Map<String, Object> fields) {
        super(fields);
    }

    /** Messages with the same key are delivered in order, one at a time. */
    public Message key(String key) {
        return new Message(with("key", key));
    }

    /** A message with the id of a recent one is not stored again. A delayed one can be cancelled by it. */
    public Message id(String id) {
        return new Message(with("id", id));
    }

    /** Higher ones are delivered first. The default is 0. */
    public Message priority(int priority) {
        return new Message(with("priority", priority));
    }

    /** It is not delivered before this time has passed. */
    public Message delay(Duration delay) {
        return new Message(with("delay", delay));
    }

    /** It expires if it waits for longer. */
    public Message ttl(Duration ttl) {
        return new Message(with("ttl", ttl));
    }

    /** Its media type, such as {@code application/json}. */
    public Message contentType(String type) {
        return new Message(with("contentType", type));
    }

    /** Adds a header. */
    public Message header(String name, String value) {
        return new Message(withPair("headers", name, value));
    }

    /** A message of these bytes. They are copied when it is sent, and not before. */
    public static Message of(byte[] data) {
        return new Message(Collections.singletonMap("data", data));
    }

    /** A message of this text as UTF-8. */
    public static Message of(String text) {
        return new Message(Collections.singletonMap("data", text));
    }

    /** With the header of a span, unless that is null or the message names one. */
    Message inTrace(String traceparent) {
        boolean hasOne = fields.get("headers") instanceof Map<?, ?> headers && headers.containsKey(TRACEPARENT);
        return traceparent == null || hasOne ? this : header(TRACEPARENT, traceparent);
    }
}
