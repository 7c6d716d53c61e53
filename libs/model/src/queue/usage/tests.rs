//! What queues do without admission needs no more memory, and is done in steps.

use std::collections::BTreeSet;

use super::*;
use crate::{
    codec::{Decode, Encode, Reader},
    queue::{
        Definition, Entry, Head, LimitedQueues, MAX_LIMITED_LEASES, Overflow, QueueCommand,
        QueueReply,
        command::{
            MAX_EXPIRED, MAX_MESSAGES, NewMessage, Offer, Settlement, SqsConsumers, SqsMode,
            Verdict,
        },
        id::{
            ConsumerEpoch, ConsumerId, DeliveryNumber, MessageId, MessagePriority, OfferNumber,
            OrderingKey, PartitionNumber, ProducerId, Sequence,
        },
        partition::Counts,
    },
    types::{
        body::Body,
        id::{LogIndex, Millis, ShardTime, Timestamp},
    },
};

const HERE: PartitionId = PartitionId {
    queue: QueueId(1),
    number: PartitionNumber(0),
};
const CONSUMER: ConsumerEpoch = ConsumerEpoch(1);

/// A queue with one consumer. Each entry takes a millisecond.
struct World {
    queues: Queues,
    now: u64,
}

fn definition() -> Definition {
    Definition {
        partitions: 1,
        hosted: [HERE.number].into(),
        ..Definition::default()
    }
}

fn plain() -> NewMessage {
    NewMessage {
        body: Body::default(),
        key: None,
        priority: MessagePriority::default(),
        delay: Millis(0),
        ttl: None,
        id: None,
        number: None,
    }
}

fn publish(count: usize, message: impl Fn(usize) -> NewMessage) -> QueueCommand {
    QueueCommand::Publish {
        partition: HERE,
        producer: None,
        messages: (0..count).map(message).collect(),
    }
}

impl World {
    fn new() -> Self {
        let queues = Queues::new();
        let mut world = Self { queues, now: 0 };
        world.define(definition());
        world.apply(QueueCommand::Attach {
            partition: HERE,
            consumer: ConsumerId(1),
            received: None,
        });
        world.limit(false);
        world
    }

    fn apply(&mut self, command: QueueCommand) -> QueueReply {
        self.now += 1;
        self.queues.begin(Entry {
            index: LogIndex(self.now),
            at: ShardTime(self.now),
        });
        let reply = self.queues.execute(command).unwrap();
        self.queues.finish();
        reply
    }

    fn define(&mut self, definition: Definition) {
        self.apply(QueueCommand::Set {
            queue: HERE.queue,
            revision: self.now + 1,
            definition,
        });
    }

    fn limit(&mut self, all: bool) {
        let queues = BTreeSet::new();
        self.apply(QueueCommand::LimitLeases(LimitedQueues { all, queues }));
    }

    /// Leases all that it can, to a client of SQS.
    fn receive(&mut self) {
        self.apply(QueueCommand::OfferWithSqs {
            partition: HERE,
            head: Head::Plain,
            offers: vec![Offer {
                consumer: CONSUMER,
                number: OfferNumber(self.now),
                credit: 4_096,
            }],
            sqs: SqsConsumers {
                modes: [(CONSUMER, SqsMode::Standard)].into(),
                wall: Timestamp(7),
            },
        });
    }

    fn settle_all(&mut self, settlement: Settlement) {
        self.apply(QueueCommand::Settle {
            partition: HERE,
            consumer: CONSUMER,
            verdicts: vec![Verdict {
                from: DeliveryNumber(0),
                to: DeliveryNumber(u64::MAX),
                settlement,
            }],
        });
    }

    fn counts(&self) -> Counts {
        self.queues.partitions.get(&HERE).unwrap().counts
    }
}

#[test]
fn messages_with_keys_hold_the_memory_that_their_later_states_need() {
    const COUNT: usize = 1_000;
    // Bytes for each message, to the nearest ten.
    let ballast = |queues: &Queues| (queues.index.ballast.bytes() / COUNT as u64 + 5) / 10 * 10;
    let mut world = World::new();
    world.apply(publish(COUNT, |nth| NewMessage {
        key: Some(OrderingKey::new(&nth.to_string()).unwrap()),
        delay: Millis(1),
        ..plain()
    }));
    assert_eq!(ballast(&world.queues), 120, "delayed");
    let mut bytes = Vec::new();
    world.queues.encode_into(&mut bytes);
    let restored = Queues::decode_from(&mut Reader::new(&bytes)).unwrap();
    assert_eq!(ballast(&restored), 120, "after a restart");
    world.apply(QueueCommand::ExpireDue);
    assert_eq!(ballast(&world.queues), 70, "ready");
    world.receive();
    world.settle_all(Settlement::Nack { delay: Millis(1) });
    assert_eq!(ballast(&world.queues), 0, "waiting for a retry");
    world.apply(QueueCommand::ExpireDue);
    world.receive();
    world.settle_all(Settlement::Reject);
    assert_eq!(ballast(&world.queues), 130, "dead");
    let (partition, below) = (HERE, Sequence(u64::MAX));
    world.apply(QueueCommand::Redrive { partition, below });
    assert_eq!(world.counts().ready, COUNT as u64);
    world.apply(QueueCommand::Purge { partition, below });
    assert_eq!(ballast(&world.queues), 0, "purged");
}

#[test]
fn a_limited_queue_is_drained_with_few_leases() {
    let mut world = World::new();
    world.apply(publish(3_000, |_| plain()));
    world.limit(true);
    for _ in 0..2 {
        world.receive();
        world.receive();
        assert_eq!(world.counts().leased, MAX_LIMITED_LEASES);
        world.settle_all(Settlement::Ack);
    }
    world.apply(publish(3_000, |_| plain()));
    world.limit(false);
    world.receive();
    assert_eq!(world.counts().leased, 6_000 - 2 * MAX_LIMITED_LEASES);
}

#[test]
fn a_limited_queue_keeps_no_time_of_a_receive_for_what_it_sets_aside() {
    let limits = |all| LimitedQueues {
        all,
        ..LimitedQueues::default()
    };
    for (command, delay, is_kept) in [
        (QueueCommand::LimitLeases(limits(false)), 9, true),
        (QueueCommand::LimitLeases(limits(true)), 0, true),
        (QueueCommand::LimitLeases(limits(true)), 9, false),
        (QueueCommand::LimitRows(limits(true)), 0, false),
    ] {
        let (mut world, at) = (World::new(), (HERE, Sequence(1)));
        world.apply(publish(1, |_| NewMessage {
            priority: MessagePriority::new(1).unwrap(),
            ..plain()
        }));
        world.apply(command);
        world.receive();
        let delay = Millis(delay);
        world.settle_all(Settlement::Nack { delay });
        assert_eq!(world.queues.rows.get(&at).unwrap().attempts, 1);
        assert_eq!(world.queues.first_received(at).is_some(), is_kept);
    }
}

#[test]
fn a_removed_queue_goes_in_bounded_steps_while_a_snapshot_keeps_it() {
    let mut world = World::new();
    world.apply(publish(100, |_| plain()));
    world.receive();
    world.apply(publish(200, |_| plain()));
    world.apply(publish(MAX_MESSAGES, |nth| NewMessage {
        delay: Millis(1_000),
        id: Some(MessageId::new(&nth.to_string()).unwrap()),
        ..plain()
    }));
    world.apply(QueueCommand::OpenProducer {
        partition: HERE,
        producer: ProducerId(1),
    });
    let point = world.queues.point();
    world.apply(QueueCommand::Remove { queue: HERE.queue });
    let steps = [(); 3].map(|()| world.apply(QueueCommand::ExpireDue));
    let step = |count: usize, more| QueueReply::Handled {
        count: count as u32,
        more,
    };
    // Beside as many rows and ids as two steps take: the plain messages, the consumer, the producer and the partition.
    let rest = step(300 + 3, false);
    assert_eq!(
        steps,
        [step(MAX_EXPIRED, true), step(MAX_EXPIRED, true), rest]
    );
    assert_eq!(world.queues.memory_by_queue().count(), 0);
    assert_eq!((point.rows.len(), point.leases.len()), (MAX_MESSAGES, 100));
}

#[test]
fn one_message_is_as_much_work_as_all_that_it_pushes_out() {
    let (mut world, one) = (World::new(), publish(1, |_| plain()));
    world.apply(publish(3_000, |_| plain()));
    assert_eq!(world.queues.work(&one), 1);
    world.define(Definition {
        max_length: 10,
        overflow: Overflow::DropOldest,
        ..definition()
    });
    assert_eq!(world.queues.work(&one), 1 + 2_990);
}
