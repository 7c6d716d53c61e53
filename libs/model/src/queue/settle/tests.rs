use super::{
    super::{
        Entry, QueueCommand, QueueEffect,
        command::{NewMessage, Offer},
        id::{ConsumerId, DeliveryNumber, MessagePriority, OfferNumber, PartitionNumber, QueueId},
    },
    *,
};
use crate::types::{
    body::Body,
    id::{LogIndex, ShardTime},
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

/// Plain messages are bounded by their queue alone, and may be far more than rows: a consumer that fails with all of them
/// would have them take the node's memory.
#[test]
fn failed_tries_make_no_more_rows_than_there_may_be() {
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
    let all = MAX_ROWS + 3;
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
