use super::{
    super::{
        Entry, LimitedQueues, MAX_ROWS, QueueCommand, QueueEffect,
        command::{NewMessage, Offer},
        id::{
            ConsumerId, DeliveryNumber, MessageId, MessagePriority, OfferNumber, PartitionNumber,
            QueueId,
        },
    },
    *,
};
use crate::{
    codec::Reader,
    types::{
        body::Body,
        id::{LogIndex, ShardTime},
    },
};

const HERE: PartitionId = PartitionId {
    queue: QueueId(1),
    number: PartitionNumber(0),
};

struct World {
    queues: Queues,
    index: u64,
}

impl World {
    fn apply(&mut self, command: QueueCommand) -> Vec<QueueEffect> {
        self.index += 1;
        self.queues.begin(Entry {
            index: LogIndex(self.index),
            at: ShardTime(self.index),
        });
        self.queues.execute(command).unwrap();
        self.queues.finish()
    }

    /// How many messages the consumer is given.
    fn offer(&mut self, credit: u32) -> usize {
        let offer = Offer {
            consumer: ConsumerEpoch(1),
            number: OfferNumber(self.index),
            credit,
        };
        let effects = self.apply(QueueCommand::Offer {
            partition: HERE,
            offers: vec![offer],
        });
        let given = effects.iter().map(|effect| {
            if let QueueEffect::Deliver { deliveries, .. } = effect {
                deliveries.len()
            } else {
                0
            }
        });
        given.sum()
    }

    fn settle(&mut self, from: u64, to: u64, settlement: Settlement) {
        self.apply(QueueCommand::Settle {
            partition: HERE,
            consumer: ConsumerEpoch(1),
            verdicts: vec![Verdict {
                from: DeliveryNumber(from),
                to: DeliveryNumber(to),
                settlement,
            }],
        });
    }
}

/// A consumer has leased so many plain messages.
fn with_leases(all: usize) -> World {
    let mut world = World {
        queues: Queues::new(),
        index: 0,
    };
    let definition = Definition {
        partitions: 1,
        hosted: [PartitionNumber(0)].into(),
        ..Definition::default()
    };
    world.apply(QueueCommand::Set {
        queue: QueueId(1),
        revision: 1,
        definition,
    });
    let plain = NewMessage {
        body: Body {
            length: 1,
            checksum: 0,
        },
        key: None,
        priority: MessagePriority::default(),
        delay: Millis(0),
        ttl: None,
        id: None,
        number: None,
    };
    world.apply(QueueCommand::Publish {
        partition: HERE,
        producer: None,
        messages: vec![plain; all],
    });
    world.apply(QueueCommand::Attach {
        partition: HERE,
        consumer: ConsumerId(1),
        received: None,
    });
    assert_eq!(world.offer(100), all);
    world
}

/// Plain messages are bounded by their queue alone, and may be far more than rows: a consumer that fails with all of them
/// would have them take the node's memory.
#[test]
fn failed_tries_make_no_more_rows_than_there_may_be() {
    let all = MAX_ROWS + 3;
    let mut world = with_leases(all);
    let (rows, all) = (MAX_ROWS as u64, all as u64);
    let delay = Millis(1_000);
    world.settle(1, all - 1, Settlement::Nack { delay });
    world.settle(all, all, Settlement::Reject);
    assert_eq!(world.queues.rows.len(), MAX_ROWS);
    let counts = world.queues.partition(HERE).counts;
    assert_eq!((counts.delayed, counts.ready), (rows, 3));
    assert_eq!((counts.leased, counts.bytes), (0, all));
    assert_eq!(world.offer(100), 3, "those are tried again at once");
}

#[test]
fn stored_limits_replace_the_shared_bound_and_stop_only_the_queues_that_they_name() {
    let all = MAX_ROWS as u64 + 3;
    let limits = |all, queue| LimitedQueues {
        all,
        queues: [QueueId(queue)].into(),
    };
    for (limits, delayed) in [
        (limits(false, 2), all),
        (limits(false, 1), 0),
        (limits(true, 2), 0),
    ] {
        let mut world = with_leases(MAX_ROWS + 3);
        assert!(!world.queues.needs_lease_limits(&LimitedQueues::default()));
        assert!(world.queues.needs_lease_limits(&limits));
        world.apply(QueueCommand::LimitRows(limits.clone()));
        let delay = Millis(1_000);
        world.settle(1, all, Settlement::Nack { delay });
        let counts = world.queues.partition(HERE).counts;
        assert_eq!((counts.delayed, counts.ready), (delayed, all - delayed));

        let (mut bytes, mut restored) = (Vec::new(), Queues::new());
        world.queues.point().encode_row_limits(&mut bytes);
        restored
            .decode_row_limits(&mut Reader::new(&bytes))
            .unwrap();
        assert_eq!(restored.row_limits, Some(limits));
    }
}

#[test]
fn a_queue_counts_as_much_memory_as_it_still_holds() {
    let memory = |world: &World| world.queues.memory_by_queue().map(|it| it.1).sum::<u64>();
    let mut world = with_leases(4);
    world.settle(1, 4, Settlement::GiveBack);
    let plain = memory(&world);
    assert_eq!(world.offer(100), 4);
    world.settle(5, 8, Settlement::Nack { delay: Millis(0) });
    assert!(memory(&world) > plain + 3 * 100);
    assert_eq!(world.offer(100), 4);
    world.settle(9, 12, Settlement::Ack);
    let mut without_failures = with_leases(4);
    without_failures.settle(1, 4, Settlement::Ack);
    assert_eq!(memory(&world), memory(&without_failures));
    assert!(memory(&world) < plain);
}

#[test]
fn a_publish_is_a_repeat_only_if_all_its_messages_are_stored() {
    let publish = |ids: &[Option<&str>]| {
        let message = |id: &Option<&str>| NewMessage {
            body: Body {
                length: 1,
                checksum: 0,
            },
            key: None,
            priority: MessagePriority::default(),
            delay: Millis(0),
            ttl: None,
            id: id.map(|id| MessageId::new(id).unwrap()),
            number: None,
        };
        QueueCommand::Publish {
            partition: HERE,
            producer: None,
            messages: ids.iter().map(message).collect(),
        }
    };
    let mut world = with_leases(1);
    world.apply(publish(&[Some("a"), Some("b")]));
    assert!(world.queues.is_repeat(&publish(&[Some("b"), Some("a")])));
    assert!(!world.queues.is_repeat(&publish(&[Some("a"), Some("c")])));
    assert!(!world.queues.is_repeat(&publish(&[Some("a"), None])));
}
