package dev.lockstep.bench;

import java.io.Closeable;
import java.util.List;

/** One client, which all callers share. An adapter implements those of the nested interfaces that its library has. */
interface Library extends Closeable {
    static Library connect(String name, List<String> addresses) throws Exception {
        return switch (name) {
            case "curator" -> new CuratorAdapter(addresses);
            case "lettuce" -> new LettuceAdapter(addresses);
            case "lockstep" -> new LockstepAdapter(addresses);
            case "rabbitmq" -> new RabbitMqAdapter(addresses);
            default -> throw new IllegalArgumentException("no adapter is called " + name + ": see Library.java");
        };
    }

    interface Locks extends Library {
        /** Returns once the servers have confirmed both. */
        void lockAndRelease(String name) throws Exception;
    }

    interface Cache extends Library {
        byte[] get(String key) throws Exception;

        void put(String key, byte[] value) throws Exception;
    }

    interface Queue extends Library {
        /** Returns once the message is stored. */
        void publish(byte[] body) throws Exception;

        /** Starts a consumer, which holds up to {@code prefetch} messages, and acknowledges each after the handler. */
        void consume(int prefetch, Runnable handler) throws Exception;
    }
}
