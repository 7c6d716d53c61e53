package dev.lockstep;

import static dev.lockstep.testing.Waiting.result;
import static dev.lockstep.testing.Waiting.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import dev.lockstep.testing.SharedCluster;
import dev.lockstep.testing.Waiting;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.logging.Logger;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** What is particular to Java about locks: futures, interrupts, callbacks and garbage collection. */
@ExtendWith(SharedCluster.class)
class LocksTest {
    @Test
    void everyWayToGiveUpLeavesTheLine(LockstepClient client) throws Exception {
        try (HeldLock held = client.lock("give-up")) {
            List<CompletableFuture<HeldLock>> futures =
                    Stream.generate(() -> client.lockAsync(held.name())).limit(2).toList();
            FutureTask<HeldLock> blocked = new FutureTask<>(() -> client.lock(held.name()));
            Thread thread = Thread.ofPlatform().start(blocked);
            until(3, () -> client.getLock(held.name()).waiterCount());

            futures.get(0).cancel(false);
            futures.get(1).orTimeout(1, TimeUnit.MILLISECONDS);
            thread.interrupt();
            assertThatThrownBy(() -> result(blocked)).hasCauseInstanceOf(InterruptedException.class);
            until(0, () -> client.getLock(held.name()).waiterCount());
        }
        assertThat(client.getLock("give-up").holders()).isEmpty();
    }

    @Test
    void aCancelThatRacesWithTheGrantEitherFailsOrReleases(LockstepClient client) throws Exception {
        for (int round = 0; round < 100; round++) {
            HeldLock first = client.lock("race", Waiting.LIMIT);
            CompletableFuture<HeldLock> second = client.lockAsync("race");
            first.close();
            if (round % 2 == 0) {
                client.getLock("race");
            }
            if (!second.cancel(false)) {
                assertThat(second.join().isHeld()).isTrue();
                second.join().close();
            }
        }
        until(0, () -> client.getLock("race").holderCount());
    }

    @Test
    void anInterruptedThreadStillReleases(LockstepClient client) throws Exception {
        HeldLocks held = client.lockAll(List.of("interrupted/a", "interrupted/b"));
        Thread.currentThread().interrupt();
        assertThatThrownBy(client::ping).isInstanceOf(UnknownOutcomeException.class);
        held.locks().getFirst().close();
        held.close();
        assertThat(Thread.interrupted()).isTrue();
        assertThat(held.locks()).allSatisfy(lock -> assertThat(client.getLock(lock.name()).holders()).isEmpty());
    }

    @Test
    void blockedCallbacksHoldUpNeitherRepliesNorALoss(LockstepClient client) throws Exception {
        int count = 40;
        CountDownLatch blocked = new CountDownLatch(count);
        // A monitor, because a pool cannot see that wait.
        Object monitor = new Object();
        Runnable block = () -> {
            blocked.countDown();
            synchronized (monitor) {
                monitor.notifyAll();
            }
        };
        synchronized (monitor) {
            HeldLock gate = client.lock("callbacks");
            for (int at = 0; at < count / 2; at++) {
                client.lockAsync("callbacks", new LockOptions().shared()).thenRun(block);
                gate.lost().whenComplete((cause, cancelled) -> block.run());
            }
            gate.close();
            assertThat(blocked.await(Waiting.LIMIT.toSeconds(), TimeUnit.SECONDS)).isTrue();

            HeldLock other = result(client.lockAsync("callbacks/other"));
            CompletableFuture<LockstepException> lost = other.lost();
            client.closeSessionNow(other.sessionId());
            assertThat(result(lost)).isInstanceOf(SessionLostException.class);
        }
    }

    @Test
    void theSignalTellsALossFromARelease(LockstepClient client) throws Exception {
        HeldLock released = client.lock("signal/released");
        CompletableFuture<?> early = released.lost();
        released.close();
        until(true, early::isCancelled);
        assertThat(released.lost()).isCancelled();

        Session session = client.openSession();
        HeldLock ofSession = session.lock("signal/session");
        CompletableFuture<LockstepException> withSession = ofSession.lost();
        session.close();
        assertThat(result(withSession)).isInstanceOf(SessionLostException.class);

        HeldLock heard = client.lock("signal/heard");
        HeldLock unheard = client.lock("signal/unheard");
        CompletableFuture<LockstepException> withClient = heard.lost();
        Future<?> waiting = client.lockAsync("signal/heard");
        client.close();
        assertThat(List.of(result(withClient), unheard.lost().getNow(null)))
                .allMatch(SessionLostException.class::isInstance);
        assertThat(heard.isHeld()).isFalse();
        assertThatThrownBy(heard::close).isInstanceOf(SessionLostException.class);
        assertThatThrownBy(client::ping).isInstanceOf(ClosedException.class);
        assertThatThrownBy(() -> result(waiting)).hasCauseInstanceOf(ClosedException.class);
    }

    @Test
    void aLockThatIsGarbageCollectedStaysHeld(LockstepClient client) throws Exception {
        List<String> warnings = new CopyOnWriteArrayList<>();
        Logger log = Logger.getLogger("dev.lockstep");
        log.setFilter(line -> warnings.add(line.getMessage()));
        long token = client.lock("forgotten").token();
        until(true, () -> {
            System.gc();
            return warnings.stream().anyMatch(text -> text.startsWith("the lock forgotten was dropped"));
        });
        log.setFilter(null);
        assertThat(client.validate("forgotten", token)).isTrue();
    }

    @Test
    void aJobsWorkerCompletesItsPeriodAndStops(LockstepClient client) throws Exception {
        Job job = client.job("job-worker", Duration.ofDays(366));
        CompletableFuture<Instant> ran = new CompletableFuture<>();
        try (Worker worker = job.work(run -> ran.complete(run.start()))) {
            assertThat(result(ran)).isBefore(Instant.now());
            assertThat(job.due()).isEmpty();
            assertThat(worker.stopped()).isNotDone();
        }
    }

    @Test
    void aWatchLosesNoEventToATimeout(LockstepClient client) throws Exception {
        try (Watch<Optional<Leader>> leaders = client.observe("election")) {
            assertThat(leaders.next()).isEmpty();
            assertThatThrownBy(() -> leaders.next(Duration.ofMillis(1))).isInstanceOf(TimeoutException.class);
            try (Leadership lead = result(client.campaignAsync("election", "here:80"))) {
                assertThat(leaders.next(Waiting.LIMIT)).contains(new Leader(lead.sessionId(), lead.token(), "here:80"));
            }
        }
    }

    @Test
    void badInputIsRefusedByName(LockstepClient client) {
        Map<String, Callable<?>> calls = Map.of(
                "name is missing", () -> client.lock(null),
                "name: a string has half of a surrogate pair at index 1", () -> client.lock("a\ud83d"),
                "timeout must be a duration that is not negative", () -> client.lock("a", Duration.ofNanos(-1)),
                "no option \"shared\"", () -> client.semaphore("a", 2, 1, new LockOptions().shared()),
                "size must be a whole number", () -> client.semaphore("a", -1),
                "concurrency must be 1 to", () -> client.queue("a").work(0, delivery -> { }),
                "give only one of", () -> client.cache("a").put("k", "v", new WriteOptions().ifAbsent().ifPresent()),
                "headers must be", () -> client.queue("a").producer().publish(Message.of("").header("h", null)));
        calls.forEach((message, call) -> assertThatThrownBy(call::call)
                .isInstanceOf(InvalidArgumentException.class).hasMessageContaining(message));
        assertThat(client.lockAsync("\udc00").exceptionNow()).isInstanceOf(InvalidArgumentException.class);
    }
}
