package dev.lockstep;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;

/** Reads results and events in the format of {@code clients/bridge/src/wire.rs}. */
final class Decoder {
    private final ByteBuffer input;

    Decoder(byte[] bytes) {
        input = ByteBuffer.wrap(bytes);
    }

    boolean hasEvent() {
        return input.hasRemaining();
    }

    long callId() {
        return input.getLong();
    }

    /** Null, a boolean, a number, text, bytes, a list, {@link Fields} or a {@link Failure}. */
    Object value() {
        byte tag = input.get();
        return switch (tag) {
            case Encoder.NULL -> null;
            case Encoder.FALSE -> false;
            case Encoder.TRUE -> true;
            case Encoder.INT, Encoder.LONG -> input.getLong();
            case Encoder.FLOAT -> input.getDouble();
            case Encoder.TEXT -> text();
            case Encoder.BYTES -> bytes();
            case Encoder.LIST -> list();
            case Encoder.MAP -> fields();
            case Encoder.ERROR -> new Failure(text(), text(), text());
            default -> throw new IllegalStateException("the native library is of another version: tag " + tag);
        };
    }

    private List<Object> list() {
        Object[] items = new Object[input.getInt()];
        Arrays.setAll(items, at -> value());
        return Arrays.asList(items);
    }

    private Fields fields() {
        Object[] namesAndValues = new Object[2 * input.getInt()];
        for (int at = 0; at < namesAndValues.length; at += 2) {
            namesAndValues[at] = text();
            namesAndValues[at + 1] = value();
        }
        return new Fields(namesAndValues);
    }

    private String text() {
        int length = input.getInt();
        String text = new String(input.array(), input.position(), length, UTF_8);
        input.position(input.position() + length);
        return text;
    }

    private byte[] bytes() {
        byte[] bytes = new byte[input.getInt()];
        input.get(bytes);
        return bytes;
    }
}
