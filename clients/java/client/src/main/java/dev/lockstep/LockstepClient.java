package dev.lockstep;

import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;

/**
 * A connection to a cluster. Make one, share it among all threads, and close it when the application stops.
 *
 * <p>A native thread renews its sessions and leases, also while the JVM pauses. Its own threads are daemons.
 */
public final class LockstepClient extends LockSource implements AutoCloseable {
    /** Bounds the caches that are kept by name. A further one works too, but shares no loads with other instances. */
    private static final int MAX_SHARED_CACHES = 4_096;

    private final Map<String, Cache> caches = new ConcurrentHashMap<>();

    private LockstepClient(Handle handle) {
        super(handle);
    }

    /** Connects to nodes given as {@code HOST:PORT}. Without any: {@code LOCKSTEP_ENDPOINTS}, or 127.0.0.1:7400. */
    public static LockstepClient connect(String... endpoints) {
        return connect(endpoints.length == 0 ? new ClientOptions() : new ClientOptions().endpoints(endpoints));
    }

    /** Connects, and throws {@link UnreachableException} if no node answers. */
    public static LockstepClient connect(ClientOptions options) {
        Bridge bridge = new Bridge(options.tracing == null ? Tracing.detect() : options.tracing);
        try {
            Call call = new Handle(bridge, 0).call("client.connect").with(options);
            call.execute();
            return new LockstepClient(call.made());
        } catch (RuntimeException | Error e) {
            bridge.close();
            throw e;
        }
    }

    /** Returns if a majority of the nodes answers, and accepts this client. It needs no right. */
    public void ping() {
        handle.call("client.ping").execute();
    }

    /** Opens a session with the default settings. */
    public Session openSession() {
        return openSession(new SessionOptions());
    }

    /** Opens a session. Unlike the client's own, it is not replaced when it is lost. */
    public Session openSession(SessionOptions options) {
        Call call = handle.call("client.openSession").with(options);
        return new Session(call.made(), ((Fields) call.execute()).text("id"));
    }

    /** Closes anybody's session. Its locks pass on once its holder must have noticed, after the returned time. */
    public Duration closeSession(String id) {
        return closeSession(id, false);
    }

    private Duration closeSession(String id, boolean now) {
        Object left = handle.call("client.closeSession").with("session", id).with("now", now).execute();
        return left == null ? Duration.ZERO : Duration.ofMillis((Long) left);
    }

    /** Closes anybody's session, and passes its locks on at once, although its holder may still be at work. */
    public void closeSessionNow(String id) {
        closeSession(id, true);
    }

    /** Who holds a lock, and how many wait for it. */
    public LockInfo getLock(String name) {
        return LockInfo.read((Fields) handle.call("client.getLock").with("name", name).execute());
    }

    /** Whether a holder of the lock has this fencing token now. */
    public boolean validate(String name, long token) {
        return (Boolean) handle.call("client.validate").with("name", name).with("token", token).execute();
    }

    /** Overrides the size that the users of a semaphore ask for. Holders keep their permits. */
    public void resizeSemaphore(String name, int size) {
        handle.call("client.resizeSemaphore").with("name", name).with("size", size).execute();
    }

    /** Reports who holds a lock now, and then each change. */
    public Watch<LockEvent> watchLock(String name) {
        return Watch.open(handle.call("client.watchLocks").with("name", name), LockEvents::read);
    }

    /** As {@link #watchLock}, for all locks whose names begin with a prefix. */
    public Watch<LockEvent> watchLocks(String prefix) {
        Call call = handle.call("client.watchLocks").with("name", prefix).with("prefix", true);
        return Watch.open(call, LockEvents::read);
    }

    /** Reports who leads an election now, and then each change. An event is empty while nobody leads. */
    public Watch<Optional<Leader>> observe(String name) {
        return Watch.open(handle.call("client.observe").with("name", name), Leader::read);
    }

    /** Names a queue, which need not exist yet. */
    public MessageQueue queue(String name) {
        return new MessageQueue(handle, name);
    }

    /** Names a topic, which need not exist yet. */
    public Topic topic(String name) {
        return new Topic(handle, name);
    }

    /** Names a schedule, which need not exist yet. */
    public Schedule schedule(String name) {
        return new Schedule(handle, name);
    }

    /** Names a namespace of the cache, which need not exist yet. */
    public Cache cache(String namespace) {
        if (namespace == null || caches.size() >= MAX_SHARED_CACHES && !caches.containsKey(namespace)) {
            return new Cache(handle, namespace, null);
        }
        return caches.computeIfAbsent(namespace, name -> new Cache(handle, name, null));
    }

    /**
     * Releases all locks, gives back all messages, and ends all waits. Writes and messages that are under way get ten
     * seconds to finish. Close workers first, so that their handlers can finish too.
     */
    @Override
    public void close() {
        handle.bridge.close();
    }
}
