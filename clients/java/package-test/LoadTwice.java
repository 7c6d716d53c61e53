import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Path;

/** Uses the jar from two class loaders, as two applications in one server do. Takes the jar and a node's address. */
public final class LoadTwice {
    /** Fails unless both can connect. */
    public static void main(String[] arguments) throws Exception {
        URL[] jar = {Path.of(arguments[0]).toUri().toURL()};
        try (var one = new URLClassLoader(jar); var other = new URLClassLoader(jar)) {
            for (ClassLoader loader : new ClassLoader[] {one, other}) {
                Class<?> type = loader.loadClass("dev.lockstep.LockstepClient");
                Object endpoints = new String[] {arguments[1]};
                Object client = type.getMethod("connect", String[].class).invoke(null, endpoints);
                type.getMethod("ping").invoke(client);
            }
        }
    }
}
