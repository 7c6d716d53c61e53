//! Backlogs that are longer than their key window. Every step goes through a snapshot.

use lockstep_model::queue::{KeyDemand, KeyWindow, command::MAX_MESSAGES, id::OrderingKey};

use super::{
    plain_keys::{empty_memory, keyed, of_keys},
    *,
};

impl World {
    /// With an empty queue.
    fn with_window(definition: Definition, size: u32) -> Self {
        let mut world = Self::new(definition, vec![plain()]);
        world.take_each(1, Settlement::Ack);
        world.apply(QueueCommand::SetKeyWindow(KeyWindow(size)));
        world
    }

    /// Does what a leader does for as long as there is a demand. `key_in` reads a message's body.
    pub(super) fn index_keys(&mut self, key_in: impl Fn(Sequence) -> String) {
        while self.queues.key_demand(HERE).is_some() {
            let keys = self.queues.next_in_tail(HERE).map(|(sequence, body)| {
                let key = body.and_then(|_| keyed(&key_in(sequence)).key);
                (sequence, key.unwrap_or_else(OrderingKey::unknown))
            });
            let (partition, keys) = (HERE, keys.collect());
            let (reply, _) = self.apply(QueueCommand::IndexKeys { partition, keys });
            assert!(matches!(reply, QueueReply::Handled { count: 1.., .. }));
        }
    }

    fn offered(&mut self, credit: u32) -> Vec<u64> {
        let deliveries = self.offer(Head::Plain, credit);
        deliveries.iter().map(|it| it.sequence.0).collect()
    }
}

/// The keys of messages that were published from sequence 2 on, a letter each.
fn letters(keys: &str) -> impl Fn(Sequence) -> String {
    |sequence| keys[sequence.0 as usize - 2..][..1].to_owned()
}

#[test]
fn beyond_the_window_a_key_takes_no_memory() {
    let growth = |message: fn(usize) -> NewMessage| {
        let mut world = World::with_window(definition(), 4);
        world.publish(of_keys("abcd"));
        let before = world.memory();
        world.publish((0..MAX_MESSAGES).map(message).collect());
        let growth = world.memory() - before;
        let (partition, below) = (HERE, Sequence(u64::MAX));
        for _ in 0..2 {
            world.apply(QueueCommand::Purge { partition, below });
        }
        assert_eq!(world.memory(), empty_memory());
        growth
    };
    assert_eq!(growth(|nth| keyed(&nth.to_string())), growth(|_| plain()));
}

#[test]
fn a_backlog_that_fits_the_window_needs_no_leader() {
    let mut world = World::with_window(definition(), 4);
    world.publish(of_keys("aaab"));
    assert_eq!(world.offered(9), [2, 5]);
    assert_eq!(world.queues.key_demand(HERE), None);
}

#[test]
fn the_window_is_refilled_when_half_of_it_is_used_up() {
    let mut world = World::with_window(definition(), 4);
    world.publish(of_keys("abcdefghi"));
    world.take_each(1, Settlement::Ack);
    assert_eq!(world.queues.key_demand(HERE), None);
    world.take_each(1, Settlement::Ack);
    assert_eq!(world.queues.key_demand(HERE), Some(KeyDemand::Refill));
    world.index_keys(letters("abcdefghi"));
    assert_eq!(world.offered(9), [4, 5, 6, 7]);
}

#[test]
fn a_blocked_window_grows_as_far_as_the_next_open_key() {
    const KEYS: &str = "aaaaaaabcdef";
    let mut world = World::with_window(definition(), 4);
    world.publish(of_keys(KEYS));
    assert_eq!(world.offered(9), [2]);
    assert_eq!(world.queues.key_demand(HERE), Some(KeyDemand::LookAhead));
    world.index_keys(letters(KEYS));
    assert_eq!(world.offered(9), [9]);
}

#[test]
fn an_urgent_message_behind_the_tail_passes_other_keys_but_not_its_own() {
    let priority = MessagePriority::new(9).unwrap();
    let mut world = World::with_window(definition(), 2);
    world.publish(of_keys("abcd"));
    let urgent = of_keys("de").into_iter();
    world.publish(urgent.map(|it| NewMessage { priority, ..it }).collect());
    assert_eq!(world.take_each(1, Settlement::GiveBack), [2]);
    world.index_keys(letters("abcd"));
    assert_eq!(world.take_each(9, Settlement::Ack), [7, 3, 2, 4, 5, 6]);
}

#[test]
fn a_message_without_a_key_does_not_wait_for_the_tail() {
    let mut world = World::with_window(definition(), 1);
    world.publish(vec![keyed("a"), keyed("b"), plain()]);
    assert_eq!(world.take_each(9, Settlement::Ack), [2, 4]);
}

#[test]
fn keys_that_are_repeated_or_leave_a_gap_change_nothing() {
    let mut world = World::with_window(definition(), 1);
    world.publish(of_keys("abb"));
    let counts = [(4, "b"), (3, "b"), (3, "c"), (4, "b")].map(|(sequence, key)| {
        let keys = vec![(Sequence(sequence), keyed(key).key.unwrap())];
        let partition = HERE;
        world.apply(QueueCommand::IndexKeys { partition, keys }).0
    });
    let more = false;
    assert_eq!(
        counts,
        [0, 1, 0, 1].map(|count| QueueReply::Handled { count, more })
    );
    assert_eq!(world.offered(9), [2, 3]);
}

#[test]
fn a_move_waits_for_the_keys_of_the_tail() {
    let mut world = World::with_window(definition(), 2);
    world.publish(of_keys("aab"));
    let command = QueueCommand::MoveEach {
        partition: HERE,
        sequences: (2..=4).map(Sequence).collect(),
        to: QueueId(2),
    };
    let handled = |count, more| QueueReply::Handled { count, more };
    let (reply, effects) = world.apply(command.clone());
    assert_eq!(reply, handled(2, true));
    assert!(effects.contains(&QueueEffect::KeysWanted));
    world.index_keys(letters("aab"));
    let (reply, effects) = world.apply(command);
    assert_eq!(reply, handled(1, false));
    assert!(matches!(&effects[0], QueueEffect::Move(order) if order.key == keyed("b").key));
}
