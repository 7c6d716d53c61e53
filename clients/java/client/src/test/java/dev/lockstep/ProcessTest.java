package dev.lockstep;

import static dev.lockstep.testing.Waiting.background;
import static dev.lockstep.testing.Waiting.result;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import com.sun.jdi.Bootstrap;
import com.sun.jdi.VirtualMachine;
import com.sun.jdi.connect.AttachingConnector;
import dev.lockstep.testing.Cluster;
import dev.lockstep.testing.SharedCluster;
import dev.lockstep.testing.Waiting;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** What pauses and exits do to a JVM that holds a lock. */
@ExtendWith(SharedCluster.class)
class ProcessTest {
    private static final Duration TTL = Duration.ofSeconds(3);

    private Process process;

    @AfterEach
    void endTheProcess() {
        process.destroyForcibly();
    }

    @Test
    void aPauseOfAllJavaThreadsKeepsTheLock(Cluster cluster, LockstepClient client) throws Exception {
        start(cluster, "paused", "-agentlib:jdwp=transport=dt_socket,server=y,suspend=n,address=127.0.0.1:0");
        String port = line().replaceAll("\\D", "");
        assertThat(line()).isEqualTo("locked");
        // A debugger stops every Java thread, as a garbage collector does, and for as long as we like.
        AttachingConnector connector = Bootstrap.virtualMachineManager().attachingConnectors().stream()
                .filter(it -> it.name().equals("com.sun.jdi.SocketAttach")).findFirst().orElseThrow();
        var address = connector.defaultArguments();
        address.get("hostname").setValue("127.0.0.1");
        address.get("port").setValue(port);
        VirtualMachine machine = connector.attach(address);
        machine.suspend();
        assertThatThrownBy(() -> client.lock("paused", TTL.multipliedBy(2))).isInstanceOf(LockTimeoutException.class);
        machine.resume();

        process.outputWriter().close();
        assertThat(line()).isEqualTo("held true, signalled false");
        assertThat(result(process.onExit()).exitValue()).isZero();
    }

    @Test
    void aFrozenProcessKnowsOfItsLossBeforeItGoesOn(Cluster cluster, LockstepClient client) throws Exception {
        start(cluster, "frozen");
        assertThat(line()).isEqualTo("locked");
        signal("STOP");
        try (HeldLock _ = client.lock("frozen", Waiting.LIMIT)) {
            process.outputWriter().close();
            signal("CONT");
            assertThat(line()).isEqualTo("held false, signalled true");
        }
    }

    @Test
    void closingTheClientEndsItsWorkersAndReleases(Cluster cluster, LockstepClient client) throws Exception {
        start(cluster, "closing");
        process.outputWriter().close();
        assertThat(result(process.onExit()).exitValue()).isZero();
        assertThat(client.getLock("closing").holders()).isEmpty();
    }

    private void start(Cluster cluster, String name, String... options) throws IOException {
        List<String> command = new ArrayList<>(List.of(ProcessHandle.current().info().command().orElseThrow(),
                "--enable-native-access=ALL-UNNAMED", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
                "-cp", System.getProperty("java.class.path")));
        command.addAll(List.of(options));
        command.addAll(List.of(Holder.class.getName(), cluster.endpoints(), name));
        process = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start();
    }

    private String line() throws Exception {
        return result(background(process.inputReader()::readLine));
    }

    private void signal(String name) throws Exception {
        assertThat(new ProcessBuilder("sh", "-c", "kill -" + name + " " + process.pid()).start().waitFor()).isZero();
    }

    /** Holds a lock until its input ends. Only under the name "closing" does it close its client. */
    static final class Holder {
        static void main(String[] arguments) throws Exception {
            String name = arguments[1];
            LockstepClient client = LockstepClient.connect(arguments[0]);
            HeldLock lock = client.openSession(new SessionOptions().ttl(TTL)).lock(name);
            IO.println("locked");
            System.in.readAllBytes();
            IO.println("held " + lock.isHeld() + ", signalled " + lock.lost().isDone());
            if (name.equals("closing")) {
                client.queue(name).declare().work(2, delivery -> { });
                client.job("closing/job", Duration.ofDays(1)).work(run -> { });
                client.close();
            }
        }
    }
}
