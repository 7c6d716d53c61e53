package dev.lockstep.spring.cache;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.ObjectInputFilter;
import java.io.ObjectInputStream;
import java.io.ObjectOutputStream;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Collectors;
import org.springframework.core.ConfigurableObjectInputStream;

/** Java serialization that reads only trusted classes, so that the right to write a key is no right to run code. */
final class FilteringSerializer implements CacheSerializer {
    private static final String JDK_CLASSES = "java.lang.*;java.util.*;java.math.*;java.time.**;"
            + "java.util.concurrent.ConcurrentHashMap*;java.util.concurrent.locks.*;java.sql.Date;java.sql.Timestamp;";
    /** Protects the stack. */
    private static final int MAX_DEPTH = 100;
    /** A hash table has more slots than entries, but no array is much longer than the bytes that describe it. */
    private static final int MAX_ELEMENTS_PER_BYTE = 8;

    private final ObjectInputFilter classes;
    private final ClassLoader loader;

    FilteringSerializer(List<String> packages, ClassLoader loader) {
        String trusted = packages.stream().filter(name -> !name.isEmpty()).map(name -> name + ".**;")
                .collect(Collectors.joining());
        classes = ObjectInputFilter.Config.createFilter("maxdepth=" + MAX_DEPTH + ";" + JDK_CLASSES + trusted + "!*");
        this.loader = loader;
    }

    @Override
    public byte[] serialize(Object value) throws IOException {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        try (ObjectOutputStream output = new ObjectOutputStream(bytes)) {
            output.writeObject(value);
        }
        return bytes.toByteArray();
    }

    @Override
    public Object deserialize(byte[] bytes) throws IOException {
        List<Class<?>> refused = new ArrayList<>();
        InputStream source = new ByteArrayInputStream(bytes);
        try (ObjectInputStream input = new ConfigurableObjectInputStream(source, loader, false)) {
            input.setObjectInputFilter(next -> {
                boolean isTooLong = next.arrayLength() > (long) MAX_ELEMENTS_PER_BYTE * bytes.length;
                var status = isTooLong ? ObjectInputFilter.Status.REJECTED : classes.checkInput(next);
                if (status == ObjectInputFilter.Status.REJECTED) {
                    refused.add(next.serialClass());
                }
                return status;
            });
            return input.readObject();
        } catch (IOException | ClassNotFoundException e) {
            throw new IOException(refused.isEmpty() ? e.toString() : refused.get(0) + " is nested too deeply, too long,"
                    + " or not trusted: if you trust it, add its package to lockstep.cache.trusted-packages", e);
        }
    }
}
