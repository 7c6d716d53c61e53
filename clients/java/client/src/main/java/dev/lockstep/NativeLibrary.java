package dev.lockstep;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Locale;

/** Loads the library of the crate in {@code native/}, whose source describes these methods. */
final class NativeLibrary {
    private static final String NAME = "lockstep_bridge_jni";
    private static final String DIRECTORY_VARIABLE = "LOCKSTEP_NATIVE";

    private static boolean isLoaded;

    private NativeLibrary() {}

    /** Not a static initializer, so that every attempt reports the cause of its failure. */
    static synchronized void load() {
        if (isLoaded) {
            return;
        }
        String file = System.mapLibraryName(NAME);
        String directory = System.getenv(DIRECTORY_VARIABLE);
        try {
            if (directory == null || directory.isEmpty()) {
                loadFromJar(file);
            } else {
                System.load(Path.of(directory, file).toAbsolutePath().toString());
            }
        } catch (IOException | UnsatisfiedLinkError e) {
            throw new LockstepException("", "cannot load Lockstep's native library: " + e + ". It needs glibc or macOS,"
                    + " and either a java.io.tmpdir that is writable and allows execution, or " + file
                    + " in the directory that " + DIRECTORY_VARIABLE + " names", e);
        }
        isLoaded = true;
    }

    /** Each class loader gets its own copy, because the JVM lets only one of them load a file. */
    private static void loadFromJar(String file) throws IOException {
        String platform = platform();
        try (InputStream library = NativeLibrary.class.getResourceAsStream("native/" + platform + "/" + file)) {
            if (library == null) {
                throw new LockstepException("", "this jar of lockstep-client has no native library for " + platform
                        + ": use a jar that has one, or build the crate lockstep-bridge-jni and name its directory in "
                        + DIRECTORY_VARIABLE, null);
            }
            // Only this user can write into the directory, so nobody can replace the file before it is loaded.
            Path directory = Files.createTempDirectory("lockstep-");
            Path copy = directory.resolve(file);
            try {
                Files.copy(library, copy);
                System.load(copy.toAbsolutePath().toString());
            } finally {
                // A loaded library stays mapped. Deleted now, it is not left behind even by a killed process.
                Files.deleteIfExists(copy);
                Files.delete(directory);
            }
        }
    }

    private static String platform() {
        String system = System.getProperty("os.name").toLowerCase(Locale.ROOT);
        String architecture = System.getProperty("os.arch");
        return (system.startsWith("mac") ? "darwin" : system) + "-" + switch (architecture) {
            case "x86_64" -> "amd64";
            case "aarch64" -> "arm64";
            default -> architecture;
        };
    }

    static native byte[] open();

    static native byte[] call(long client, long id, long target, byte[] request, int patienceMillis);

    static native byte[] awaitEvents(long client);

    static native void free(long client, long id);

    static native void close(long client, long id);

    static native void destroy(long client);
}
