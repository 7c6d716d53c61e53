package dev.lockstep.spring.cache;

import java.io.IOException;

/** Turns cached values into bytes and back. A bean of this type replaces the filtered Java serialization. */
public interface CacheSerializer {
    /** The value is never null, and the result must not be empty. */
    byte[] serialize(Object value) throws IOException;

    /** An exception makes the entry count as missing, as it should after its class has changed. */
    Object deserialize(byte[] bytes) throws IOException;
}
