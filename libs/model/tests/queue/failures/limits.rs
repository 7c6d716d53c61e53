//! Queues that have taken their share of memory. Every step goes through a snapshot.

use std::collections::BTreeSet;

use lockstep_model::queue::{LimitedQueues, MAX_LIMITED_LEASES, command::SqsMode};

use super::{
    for_sqs::counting,
    plain_keys::{keyed, of_keys},
    *,
};

const MOST: usize = MAX_LIMITED_LEASES as usize;
const LATER: Settlement = Settlement::Nack { delay: Millis(500) };

const fn limited(all: bool) -> LimitedQueues {
    let queues = BTreeSet::new();
    LimitedQueues { all, queues }
}

impl World {
    pub(super) fn limit(&mut self, all: bool) -> Vec<QueueEffect> {
        self.apply(QueueCommand::LimitLeases(limited(all))).1
    }

    /// Leases all that it can, settles that alike, and says how much it was.
    fn take_all(&mut self, settlement: Settlement) -> usize {
        let all = self.offer(Head::Plain, 4_096);
        if let (Some(first), Some(last)) = (all.first(), all.last()) {
            self.apply(QueueCommand::Settle {
                partition: HERE,
                consumer: CONSUMER,
                verdicts: vec![Verdict {
                    from: first.number,
                    to: last.number,
                    settlement,
                }],
            });
        }
        all.len()
    }
}

#[test]
fn a_failure_does_the_same_in_a_limited_queue() {
    let at_once = Settlement::Nack { delay: Millis(0) };
    for settlement in [at_once, LATER, Settlement::Backoff, Settlement::Reject] {
        for messages in [vec![plain(); 2], of_keys("aab")] {
            let [free, limited] = [false, true].map(|all| {
                let mut world = World::new(definition(), messages.clone());
                world.limit(all);
                let taken = world.take_each(3, settlement);
                (taken, world.inspect(false), world.inspect(true))
            });
            assert_eq!(limited, free, "{settlement:?}");
        }
    }
}

#[test]
fn a_lease_that_runs_out_in_a_limited_queue_makes_a_suspect() {
    let mut world = World::new(definition(), vec![plain()]);
    world.limit(true);
    world.offer(Head::Plain, 1);
    world.wait(VISIBILITY);
    assert_eq!(world.queues.head(HERE, world.at), Some(Head::Suspect));
}

#[test]
fn a_late_delete_saves_the_last_try_in_a_limited_queue() {
    let mut world = World::new(counting(1), vec![plain(); 2]);
    world.limit(true);
    let both = world.receive(SqsMode::Standard, 2);
    world.wait(VISIBILITY);
    assert_eq!(world.inspect(true), []);
    assert!(world.by_sequence(&both[0], Settlement::Ack).0);
    assert_eq!(world.receive(SqsMode::Standard, 2), []);
    assert_eq!(world.inspect(true), [(2, 1, String::new())]);
}

#[test]
fn after_many_failures_only_retries_go_on_until_one_succeeds() {
    let own_keys = (0..MOST + 2).map(|nth| keyed(&nth.to_string()));
    for messages in [vec![plain(); MOST + 2], own_keys.collect()] {
        let mut world = World::new(definition(), messages);
        world.limit(true);
        assert_eq!(world.take_all(LATER), MOST);
        // Other queues come and go, which gives this one no more room.
        world.limit(true);
        assert_eq!(world.take_all(Settlement::Ack), 0);
        assert!(world.queues.is_idle(HERE, world.at));
        world.wait(Millis(500));
        let retry = world.offer(Head::Plain, 1).remove(0);
        assert_eq!(retry.attempts, 1);
        world.settle(&retry, Settlement::Ack, "none");
        let rest = [(); 3].map(|()| world.take_all(Settlement::Ack));
        assert_eq!(rest, [MOST, 1, 0]);
    }
}

#[test]
fn dead_letters_stop_plain_messages_until_one_is_dropped_or_there_is_memory() {
    let drop_one = QueueCommand::DropEach {
        partition: HERE,
        sequences: vec![Sequence(1)],
    };
    for remedy in [drop_one, QueueCommand::LimitLeases(limited(false))] {
        let mut world = World::new(definition(), vec![plain(); MOST + 2]);
        world.limit(true);
        assert_eq!(world.take_all(Settlement::Reject), MOST);
        world.publish(vec![NewMessage {
            ttl: Some(Millis(9_000)),
            ..plain()
        }]);
        assert_eq!(world.take_all(Settlement::Ack), 1, "it has a row");
        let (_, effects) = world.apply(remedy);
        assert!(effects.contains(&QueueEffect::Available { partition: HERE }));
        assert_eq!(world.take_all(Settlement::Ack), 2);
    }
}

#[test]
fn a_stored_limit_of_rows_keeps_its_effect_until_leases_are_limited() {
    let mut world = World::new(definition(), of_keys("abc"));
    world.apply(QueueCommand::LimitRows(limited(true)));
    let before = world.memory();
    let taken = world.take_each(6, LATER);
    assert_eq!((taken, world.memory()), (vec![1, 2, 3, 1, 2, 3], before));
    assert!(world.queues.needs_lease_limits(&limited(false)));
    world.limit(true);
    assert!(!world.queues.needs_lease_limits(&limited(true)));
    assert_eq!(world.take_each(6, LATER), [1, 2, 3]);
}
