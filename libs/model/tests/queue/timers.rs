//! TTLs and delays end when the expiry clock advances, and locks do not notice that clock.

use lockstep_model::{
    Answer, Batch, ClockCommand, Command, Effect, LogIndex, Machine, Millis, Query, ShardId,
    ShardTime, Timestamp,
    queue::{
        Counts, QueueAnswer, QueueCommand, QueueEffect, QueueQuery,
        command::{MAX_EXPIRED, NewMessage, Offer},
        id::{ConsumerEpoch, ConsumerId, OfferNumber},
    },
};

use crate::rules::{HERE, definition, plain};

struct World {
    machine: Machine,
    index: u64,
}

impl World {
    /// A queue with one consumer.
    fn new() -> Self {
        let machine = Machine::new_data(ShardId(1));
        let mut world = Self { machine, index: 0 };
        let set = QueueCommand::Set {
            queue: HERE.queue,
            revision: 1,
            definition: definition(),
        };
        let attach = QueueCommand::Attach {
            partition: HERE,
            consumer: ConsumerId(1),
            received: None,
        };
        world.apply(vec![set.into(), attach.into()]);
        world
    }

    /// Applies a batch at the shard's time 1, and returns the sequences that it delivers.
    fn apply(&mut self, commands: Vec<Command>) -> Vec<u64> {
        self.index += 1;
        let (at, wall) = (ShardTime(1), Timestamp(1));
        let batch = Batch { at, wall, commands };
        let effects = self.machine.apply(LogIndex(self.index), batch).effects;
        let deliveries = effects.into_iter().filter_map(|effect| match effect {
            Effect::Queue(QueueEffect::Deliver { deliveries, .. }) => Some(deliveries),
            _ => None,
        });
        deliveries.flatten().map(|it| it.sequence.0).collect()
    }

    fn publish(&mut self, delay: u64, ttl: Option<u64>) {
        let message = NewMessage {
            delay: Millis(delay),
            ttl: ttl.map(Millis),
            ..plain()
        };
        let publish = QueueCommand::Publish {
            partition: HERE,
            producer: None,
            messages: vec![message],
        };
        self.apply(vec![publish.into()]);
    }

    fn offer_at(&mut self, time: u64) -> Vec<u64> {
        let offers = vec![Offer {
            consumer: ConsumerEpoch(1),
            number: OfferNumber(self.index),
            credit: 10,
        }];
        let partition = HERE;
        self.apply(vec![
            advance(time),
            QueueCommand::Offer { partition, offers }.into(),
        ])
    }

    fn counts(&self) -> Counts {
        let describe = Query::Queue(QueueQuery::Describe { queue: HERE.queue });
        match self.machine.query(&describe) {
            Answer::Queue(QueueAnswer::Queue(Some(view))) => view.partitions[0].counts,
            other => panic!("{other:?}"),
        }
    }
}

const fn advance(time: u64) -> Command {
    let time = ShardTime(time);
    Command::Clock(ClockCommand::Advance { time })
}

#[test]
fn no_expired_message_is_delivered_even_if_they_are_too_many_for_one_command() {
    let mut world = World::new();
    for _ in 0..MAX_EXPIRED + 5 {
        world.publish(0, Some(100));
    }
    world.publish(0, Some(101));
    assert_eq!(world.offer_at(101), [MAX_EXPIRED as u64 + 6]);
    assert_eq!(world.counts().ready, 0);
}

#[test]
fn a_delay_ends_on_time_and_a_lease_waits_for_its_own_command() {
    let mut world = World::new();
    world.publish(100, None);
    assert_eq!(world.offer_at(100), [0; 0]);
    assert_eq!(world.offer_at(101), [1]);
    world.apply(vec![advance(1 << 40)]);
    assert_eq!(world.counts().leased, 1);
}

#[test]
fn the_clock_is_in_snapshots_and_leaves_the_time_of_locks_alone() {
    let mut world = World::new();
    let origin = Timestamp(7);
    let set = Command::Clock(ClockCommand::SetOrigin { origin });
    world.apply(vec![advance(5_000), set, advance(4_000)]);
    world.publish(0, None);
    let Machine::Data(shard) = Machine::restore(&world.machine.point().snapshot()).unwrap() else {
        panic!("no data shard");
    };
    let times = (shard.now(), shard.expiry_time(), shard.clock().origin);
    assert_eq!(times, (ShardTime(1), ShardTime(5_000), origin));
}
