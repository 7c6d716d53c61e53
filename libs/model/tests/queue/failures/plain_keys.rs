//! Messages whose keys are hashed, and which are therefore plain. Every step goes through a snapshot.

use std::collections::BTreeMap;

use lockstep_model::queue::{
    KeyWindow,
    command::{MAX_MESSAGES, SqsMode},
    id::{MAX_KEY_BYTES, OrderingKey},
};
use proptest::{collection::vec, prelude::*, sample::select, test_runner::TestCaseResult};

use super::{
    for_sqs::{counting, lapsed},
    *,
};
use crate::seed;

pub(super) fn keyed(key: &str) -> NewMessage {
    NewMessage {
        key: Some(OrderingKey::new(key).unwrap().hashed()),
        ..plain()
    }
}

pub(super) fn of_keys(keys: &str) -> Vec<NewMessage> {
    keys.chars().map(|key| keyed(&key.to_string())).collect()
}

/// That of a queue whose messages are all gone.
pub(super) fn empty_memory() -> u64 {
    let mut world = World::new(definition(), vec![plain()]);
    world.take_each(1, Settlement::Ack);
    world.memory()
}

impl World {
    pub(super) fn memory(&self) -> u64 {
        self.queues.memory_by_queue().map(|(_, bytes)| bytes).sum()
    }

    /// The sequences of so many messages, each of which is settled before the next is taken.
    pub(super) fn take_each(&mut self, count: usize, settlement: Settlement) -> Vec<u64> {
        let mut taken = Vec::new();
        for _ in 0..count {
            for delivery in self.offer(Head::Plain, 1) {
                self.settle(&delivery, settlement, "why");
                taken.push(delivery.sequence.0);
            }
        }
        taken
    }
}

#[test]
fn a_message_with_its_own_key_takes_a_few_bytes_until_it_is_gone() {
    let own = (0..MAX_MESSAGES).map(|nth| keyed(&format!("{nth:0MAX_KEY_BYTES$}")));
    let mut world = World::new(definition(), own.collect());
    assert_eq!((world.memory() - empty_memory()) / MAX_MESSAGES as u64, 29);
    let (partition, below) = (HERE, Sequence(u64::MAX));
    world.offer(Head::Plain, 100);
    world.apply(QueueCommand::PurgeAll { partition, below });
    assert_eq!(world.memory(), empty_memory());
}

#[test]
fn a_key_is_served_however_far_behind_a_blocked_one_it_is() {
    let mut world = World::new(definition(), vec![keyed("a"); MAX_MESSAGES]);
    world.publish(vec![keyed("a"); MAX_MESSAGES]);
    assert_eq!(tries(&world.offer(Head::Plain, 9)), [(1, 0)]);
    world.publish(of_keys("b"));
    let last = 2 * MAX_MESSAGES as u64 + 1;
    assert_eq!(tries(&world.offer(Head::Plain, 9)), [(last, 0)]);
}

#[test]
fn each_key_has_one_turn_in_a_round() {
    let mut world = World::new(definition(), of_keys("aaabbc"));
    assert_eq!(world.take_each(9, Settlement::Ack), [1, 4, 6, 2, 5, 3]);
}

#[test]
fn a_priority_passes_other_keys_but_not_its_own() {
    let priority = MessagePriority::new(9).unwrap();
    let urgent = of_keys("bd").into_iter();
    let mut world = World::new(definition(), of_keys("abc"));
    world.publish(urgent.map(|it| NewMessage { priority, ..it }).collect());
    assert_eq!(world.take_each(9, Settlement::Ack), [5, 1, 2, 4, 3]);
}

#[test]
fn a_hashed_key_waits_behind_the_same_key_of_an_earlier_release() {
    let stored = NewMessage {
        key: OrderingKey::new("a").ok(),
        ..plain()
    };
    let mut world = World::new(definition(), vec![stored.clone(), stored]);
    world.publish(of_keys("a"));
    assert_eq!(world.take_each(9, Settlement::Ack), [1, 2, 3]);
}

#[test]
fn a_rejected_message_of_a_limited_queue_does_not_hold_up_its_key() {
    let mut world = World::new(definition(), of_keys("aaa"));
    world.limit(true);
    assert_eq!(world.take_each(1, Settlement::Reject), [1]);
    assert_eq!(world.take_each(9, Settlement::Ack), [2, 3]);
}

#[test]
fn a_message_that_is_given_back_again_and_again_starves_no_other_key() {
    let mut world = World::new(definition(), of_keys("ab"));
    assert_eq!(world.take_each(4, Settlement::GiveBack), [1, 2, 1, 2]);
}

#[test]
fn a_move_takes_no_message_from_behind_another_of_its_key() {
    let mut world = World::new(definition(), of_keys("abab"));
    world.offer(Head::Plain, 1);
    let (_, effects) = world.apply(QueueCommand::MoveEach {
        partition: HERE,
        sequences: (1..=4).map(Sequence).collect(),
        to: QueueId(2),
    });
    let moved = effects.into_iter().filter_map(|effect| match effect {
        QueueEffect::Move(order) => Some((order.sequence.0, order.key)),
        _ => None,
    });
    let key = keyed("b").key;
    assert_eq!(moved.collect::<Vec<_>>(), [(2, key.clone()), (4, key)]);
}

#[test]
fn a_lease_that_has_run_out_is_not_resumed_for_a_message_with_a_key() {
    let mut world = World::new(definition(), of_keys("a"));
    let first = world.receive(SqsMode::Standard, 1);
    world.wait(VISIBILITY);
    let (is_settled, _) = world.by_sequence(&first[0], Settlement::Extend { by: VISIBILITY });
    assert!(!is_settled);
}

#[test]
fn a_key_in_its_body_does_not_make_a_message_too_large() {
    let max_message_bytes = 1_000;
    let mut world = World::new(
        Definition {
            max_message_bytes,
            ..definition()
        },
        vec![plain()],
    );
    let mut messages = [keyed("a"), plain()];
    for message in &mut messages {
        message.body.length = max_message_bytes + MAX_KEY_BYTES as u32;
    }
    let QueueReply::Published(all) = world.publish(messages.into()) else {
        panic!("another reply");
    };
    assert!(
        matches!(all[..], [Published::Stored(_), Published::Refused(_)]),
        "{all:?}"
    );
}

#[derive(Clone, Debug)]
enum Step {
    /// With a priority, which gives it a row; or with a delay, during which it holds its key.
    Publish(&'static str, u8, u64),
    Receive(SqsMode, u32),
    Settle(usize, Settlement),
    Wait(u64),
    Limit(bool),
    Resize(KeyWindow),
    IndexKeys,
}

fn step() -> impl Strategy<Value = Step> {
    let (key, priority) = (select(vec!["a", "b", "c"]), select(vec![0, 0, 0, 1]));
    let delay = select(vec![0, 0, 0, 300]);
    let mode = select(vec![SqsMode::Fifo, SqsMode::Standard]);
    let nack = |delay| Settlement::Nack {
        delay: Millis(delay),
    };
    let settlement = select(vec![
        Settlement::Ack,
        Settlement::GiveBack,
        nack(0),
        nack(300),
    ]);
    prop_oneof![
        6 => (key, priority, delay).prop_map(|(key, priority, delay)| Step::Publish(key, priority, delay)),
        3 => (mode, 1..5_u32).prop_map(|(mode, credit)| Step::Receive(mode, credit)),
        5 => (0..9_usize, settlement).prop_map(|(nth, settlement)| Step::Settle(nth, settlement)),
        1 => (1..1_500_u64).prop_map(Step::Wait),
        1 => any::<bool>().prop_map(Step::Limit),
        1 => (1..6_u32).prop_map(|size| Step::Resize(KeyWindow(size))),
        1 => Just(Step::IndexKeys),
    ]
}

/// A queue, and what its clients know of it.
struct Clients {
    world: World,
    unacknowledged: BTreeMap<Sequence, &'static str>,
    held: Vec<Delivery>,
}

impl Clients {
    fn step(&mut self, step: &Step) -> TestCaseResult {
        match *step {
            Step::Publish(key, priority, delay) => {
                let messages = vec![NewMessage {
                    priority: MessagePriority::new(priority).unwrap(),
                    delay: Millis(delay),
                    ..keyed(key)
                }];
                let publish = QueueCommand::Publish {
                    partition: HERE,
                    producer: None,
                    messages,
                };
                let (reply, _) = self
                    .world
                    .apply(QueueCommand::HoldingKeys(Box::new(publish)));
                let QueueReply::Published(all) = reply else {
                    panic!("{reply:?}");
                };
                let [Published::Stored(sequence)] = all[..] else {
                    panic!("{all:?}");
                };
                self.unacknowledged.insert(sequence, key);
            }
            Step::Receive(mode, credit) => return self.receive(mode, credit),
            Step::Settle(nth, settlement) if !self.held.is_empty() => {
                let delivery = self.held.remove(nth % self.held.len());
                self.world.settle(&delivery, settlement, "why");
                if settlement == Settlement::Ack {
                    self.unacknowledged.remove(&delivery.sequence);
                }
            }
            Step::Settle(..) => {}
            Step::Wait(span) => {
                let over = lapsed(&self.world.wait(Millis(span)));
                self.held.retain(|it| !over.contains(&it.number.0));
            }
            Step::Limit(all) => drop(self.world.limit(all)),
            Step::Resize(size) => drop(self.world.apply(QueueCommand::SetKeyWindow(size))),
            Step::IndexKeys => {
                let keys = &self.unacknowledged;
                self.world.index_keys(|sequence| keys[&sequence].to_owned());
            }
        }
        Ok(())
    }

    /// Of each key, it gets the first messages that are left, and only if nobody has one.
    fn receive(&mut self, mode: SqsMode, credit: u32) -> TestCaseResult {
        let got = self.world.receive(mode, credit);
        for (nth, delivery) in got.iter().enumerate() {
            let key = self.unacknowledged[&delivery.sequence];
            prop_assert_eq!(&delivery.key, &keyed(key).key);
            prop_assert!(self.held.iter().all(|it| it.key != delivery.key));
            let earlier = self.unacknowledged.range(..delivery.sequence);
            let earlier: Vec<_> = earlier.filter(|it| *it.1 == key).map(|it| *it.0).collect();
            let batch = got[..nth].iter().filter(|it| it.key == delivery.key);
            prop_assert_eq!(&batch.map(|it| it.sequence).collect::<Vec<_>>(), &earlier);
            prop_assert_eq!(delivery.previous, earlier.last().copied());
        }
        self.held.extend(got);
        Ok(())
    }
}

#[test]
fn random_batches_and_failures_keep_the_order_of_each_key_and_lose_no_message() {
    seed::check(200, &vec(step(), 1..80), |steps| {
        let mut clients = Clients {
            world: World::new(counting(1_000), of_keys("a")),
            unacknowledged: [(Sequence(1), "a")].into(),
            held: Vec::new(),
        };
        steps.iter().try_for_each(|step| clients.step(step))?;
        clients.step(&Step::Wait(VISIBILITY.0))?;
        while !clients.unacknowledged.is_empty() {
            clients.step(&Step::IndexKeys)?;
            clients.receive(SqsMode::Fifo, 1)?;
            prop_assert_eq!(clients.held.len(), 1);
            clients.step(&Step::Settle(0, Settlement::Ack))?;
        }
        prop_assert_eq!(clients.world.memory(), empty_memory());
        Ok(())
    });
}
