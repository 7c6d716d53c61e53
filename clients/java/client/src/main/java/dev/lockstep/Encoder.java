package dev.lockstep;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.Arrays;
import java.util.Collection;
import java.util.Map;

/** Writes a request in the format of {@code clients/bridge/src/wire.rs}. */
final class Encoder {
    static final byte NULL = 0;
    static final byte FALSE = 1;
    static final byte TRUE = 2;
    static final byte LONG = 3;
    static final byte FLOAT = 4;
    static final byte TEXT = 5;
    static final byte BYTES = 6;
    static final byte LIST = 7;
    static final byte MAP = 8;
    static final byte ERROR = 9;
    static final byte INT = 10;

    /** What {@code Long.MAX_VALUE} nanoseconds are, Java's usual way to say that there is no limit. */
    private static final long UNLIMITED_SECONDS = Long.MAX_VALUE / 1_000_000_000;
    /** Far more than a node takes, and far less than an array holds. */
    private static final int MAX_BYTES = 1 << 30;
    /** Room for what follows a large value, so that it is not copied again. */
    private static final int SPARE_BYTES = 192;

    private ByteBuffer output = ByteBuffer.allocate(SPARE_BYTES);

    Encoder(String operation) {
        text(operation);
    }

    void field(String name, Object value) {
        text(name);
        value(value);
    }

    byte[] toBytes() {
        return Arrays.copyOf(output.array(), output.position());
    }

    /** Refuses what {@link String#getBytes} would turn into "?", and so into another name or key. */
    static byte[] utf8(String text) {
        if (text == null) {
            throw new InvalidArgumentException("null is not text: give a string");
        }
        for (int at = 0; at < text.length(); at++) {
            if (Character.isSurrogate(text.charAt(at)) && Character.isBmpCodePoint(text.codePointAt(at++))) {
                throw new InvalidArgumentException(
                        "a string has half of a surrogate pair at index " + (at - 1) + ": give valid Unicode");
            }
        }
        return text.getBytes(UTF_8);
    }

    private void value(Object value) {
        room(1 + Long.BYTES);
        if (value == null) {
            output.put(NULL);
        } else if (value instanceof String text) {
            output.put(TEXT);
            text(text);
        } else if (value instanceof byte[] bytes) {
            output.put(BYTES);
            bytes(bytes);
        } else if (value instanceof Boolean flag) {
            output.put(flag ? TRUE : FALSE);
        } else if (value instanceof Long || value instanceof Integer) {
            output.put(LONG).putLong(((Number) value).longValue());
        } else if (value instanceof Double number) {
            output.put(FLOAT).putDouble(number);
        } else if (value instanceof Duration span) {
            double millis = span.getSeconds() * 1e3 + span.getNano() / 1e6;
            value(span.getSeconds() >= UNLIMITED_SECONDS ? Double.POSITIVE_INFINITY : millis);
        } else if (value instanceof Path path) {
            value(path.toString());
        } else if (value instanceof ZoneId zone) {
            value(zone.equals(ZoneOffset.UTC) ? "UTC" : zone.getId());
        } else if (value instanceof Collection<?> collection) {
            Object[] items = collection.toArray();
            output.put(LIST).putInt(items.length);
            for (Object item : items) {
                value(item);
            }
        } else {
            Map<?, ?> fields = (Map<?, ?>) value;
            output.put(MAP).putInt(fields.size());
            fields.forEach((name, item) -> field((String) name, item));
        }
    }

    private void text(String text) {
        bytes(utf8(text));
    }

    private void bytes(byte[] bytes) {
        room((long) Integer.BYTES + bytes.length);
        output.putInt(bytes.length).put(bytes);
    }

    private void room(long bytes) {
        if (output.remaining() >= bytes) {
            return;
        }
        long needed = output.position() + bytes;
        if (needed > MAX_BYTES) {
            throw new InvalidArgumentException("a call's arguments take more than 1 GiB: split it");
        }
        output = ByteBuffer.allocate((int) (needed + output.position() / 2 + SPARE_BYTES)).put(output.flip());
    }
}
