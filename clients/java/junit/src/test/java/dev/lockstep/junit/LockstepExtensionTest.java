package dev.lockstep.junit;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.lockstep.Delivery;
import dev.lockstep.HeldLock;
import dev.lockstep.LeaseLostException;
import dev.lockstep.LockstepClient;
import dev.lockstep.MessageQueue;
import dev.lockstep.Session;
import dev.lockstep.SessionLostException;
import java.net.ConnectException;
import java.net.Socket;
import java.net.URI;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(LockstepExtension.class)
class LockstepExtensionTest {
    private static final List<DevNode> NODES = new CopyOnWriteArrayList<>();

    @AfterEach
    void noteTheNode(DevNode node) {
        NODES.add(node);
    }

    @AfterAll
    static void eachTestHadItsOwnNodeWhichHasEnded() {
        assertThat(NODES).doesNotHaveDuplicates().allSatisfy(node -> {
            URI address = URI.create("tcp://" + node.clientAddress());
            assertThatThrownBy(() -> new Socket(address.getHost(), address.getPort()).close())
                    .isInstanceOf(ConnectException.class);
        });
    }

    @Test
    void locksAndSessionsExpire(DevNode node, LockstepClient client) throws Exception {
        assertThat(Set.of(node.clientAddress(), node.httpAddress(), node.redisAddress(), node.sqsAddress())).hasSize(4);
        HeldLock lock = client.lock("orders/\"grüße\"");
        assertThat(node.expireLock(lock.name())).isOne();
        assertThat(lock.lost().get()).isInstanceOf(SessionLostException.class);
        assertThatThrownBy(lock::close).isInstanceOf(SessionLostException.class);

        Session session = client.openSession();
        assertThat(node.expireSession(session.id())).isTrue();
        assertThat(session.lost().get()).isInstanceOf(SessionLostException.class);
        assertThat(session.isAlive()).isFalse();
        assertThatThrownBy(() -> node.expireLock("")).isInstanceOf(IllegalArgumentException.class);
    }

    @Test
    void aMessageComesAgainAfterItsLease(DevNode node) throws Exception {
        MessageQueue orders = node.client().queue("orders").declare();
        orders.producer().publish("order 1");
        try (var consumer = orders.consumer()) {
            Delivery first = consumer.receive();
            assertThat(node.expireLeases("orders")).isOne();
            Delivery again = consumer.receive();
            assertThat(again.text()).isEqualTo("order 1");
            assertThatThrownBy(first::ack).isInstanceOf(LeaseLostException.class);
            again.ack();
        }
    }
}
