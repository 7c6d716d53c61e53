package dev.lockstep.conformance;

import static dev.lockstep.conformance.Step.act;
import static dev.lockstep.testing.Waiting.background;

import dev.lockstep.DeadlockException;
import dev.lockstep.Delivery;
import dev.lockstep.HeldLock;
import dev.lockstep.Hold;
import dev.lockstep.Job;
import dev.lockstep.JobOptions;
import dev.lockstep.JobRun;
import dev.lockstep.Leader;
import dev.lockstep.Leadership;
import dev.lockstep.LockEvent;
import dev.lockstep.LockInfo;
import dev.lockstep.LockOptions;
import dev.lockstep.LockstepClient;
import dev.lockstep.Session;
import dev.lockstep.SessionOptions;
import dev.lockstep.Watch;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.Future;
import java.util.stream.Stream;

/** The operations on sessions, locks, elections and jobs. */
record LockSteps(LockstepClient client) {
    Object run(Step step) throws Exception {
        return switch (step.operation()) {
            case "session" -> step.keep(client.openSession(
                    new SessionOptions().ttl(step.millis("ttl_ms")).priority(step.json().path("priority").asInt(0))));
            case "close" -> act(step.on(AutoCloseable.class)::close);
            case "lock" -> step.keep(step.on(Session.class).lock(step.name(), options(step)));
            case "client_lock" -> step.keep(client.lock(step.name(), options(step).owner("")));
            case "lock_many" -> act(() -> lockMany(step));
            case "semaphore" -> step.keep(step.on(Session.class)
                    .semaphore(step.name(), step.number("size"), step.number("permits"), options(step)));
            case "resize" -> act(() -> client.resizeSemaphore(step.name(), step.number("size")));
            case "barrier" -> act(() -> step.on(Session.class).barrier(step.name(), step.number("size")));
            case "lead" -> step.keep(step.on(Session.class).campaign(step.name(), step.text("value")));
            case "proclaim" -> act(() -> step.on(Leadership.class).proclaim(step.text("value")));
            case "upgrade" -> act(() -> step.on(HeldLock.class).upgrade(step.millis("wait_ms")));
            case "downgrade" -> act(step.on(HeldLock.class)::downgrade);
            case "renew" -> act(step.on(HeldLock.class)::renew);
            case "release" -> act(step.on(Hold.class)::close);
            case "is_held" -> step.on(Object.class) instanceof Delivery it
                    ? it.isLeased() : step.on(Hold.class).isHeld();
            case "validate" -> client.validate(step.on(Hold.class).name(), step.on(Hold.class).token());
            case "end_session_of" -> act(() -> client.closeSessionNow(
                    client.getLock(step.on(Hold.class).name()).holders().getFirst().sessionId()));
            case "tokens_grow" -> {
                List<Long> tokens = named(step, Hold.class).map(Hold::token).toList();
                yield tokens.equals(tokens.stream().distinct().sorted().toList());
            }
            case "get_lock" -> {
                LockInfo lock = client.getLock(step.name());
                yield Map.of("holders", lock.holderCount(), "waiters", lock.waiterCount());
            }
            case "opposite_order" -> countVictims(step);
            case "due" -> job(step, step.name()).due().map(run -> step.keep(run) == null).orElse(false);
            case "next_run" -> step.keep(job(step, step.name()).next());
            case "complete" -> act(step.on(JobRun.class)::complete);
            case "periods_apart" -> {
                List<Instant> starts = named(step, JobRun.class).map(JobRun::start).toList();
                yield Duration.between(starts.get(0), starts.get(1)).dividedBy(step.millis("every_ms"));
            }
            case "watch" -> step.keep(client.watchLock(step.name()));
            case "next_change" -> nextChange(step.on(Watch.class));
            case "observe" -> step.keep(client.observe(step.name()));
            case "next_leader" -> ((Optional<?>) step.on(Watch.class).next())
                    .map(it -> ((Leader) it).value()).orElse(null);
            default -> Step.UNKNOWN;
        };
    }

    private static LockOptions options(Step step) {
        LockOptions options = new LockOptions()
                .timeout(step.millis("wait_ms")).owner(step.text("owner")).maxHold(step.millis("max_hold_ms"));
        return step.flag("shared") ? options.shared() : options;
    }

    private static <T> Stream<T> named(Step step, Class<T> type) {
        return step.texts("names").stream().map(step.made()::get).map(type::cast);
    }

    private static void lockMany(Step step) throws InterruptedException {
        List<String> names = step.texts("names");
        var held = step.on(Session.class).lockAll(names.stream().map(step::scoped).toList(), options(step));
        for (int at = 0; at < names.size(); at++) {
            step.made().put(names.get(at), held.locks().get(at));
        }
    }

    private Job job(Step step, String name) {
        JobOptions it = new JobOptions().maxHold(step.millis("max_hold_ms")).timeZone(step.timeZone());
        it = step.json().has("catch_up") ? it.catchUp(step.number("catch_up")) : it;
        it = step.flag("start_with_next") ? it.startWithNext() : it;
        return step.json().has("cron")
                ? client.cronJob(name, step.text("cron"), it) : client.job(name, step.millis("every_ms"), it);
    }

    private int countVictims(Step step) throws Exception {
        List<String> names = step.texts("names").stream().map(step::scoped).toList();
        CyclicBarrier bothHold = new CyclicBarrier(2);
        List<Future<Integer>> victims = Stream.of(names, names.reversed()).map(order -> background(() -> {
            try (Hold _ = step.json().has("every_ms") ? job(step, order.get(0)).next() : client.lock(order.get(0))) {
                bothHold.await();
                client.lock(order.get(1)).close();
                return 0;
            } catch (DeadlockException _) {
                return 1;
            }
        })).toList();
        return victims.get(0).get() + victims.get(1).get();
    }

    private static String nextChange(Watch<?> watch) throws InterruptedException {
        while (true) {
            if (watch.next() instanceof LockEvent.Changed change) {
                return change.kind().name().toLowerCase(Locale.ROOT);
            }
        }
    }
}
