//! Queues, their partitions, consumers and producers, and messages.

use lockstep_model::{
    Millis, QueueCommand,
    queue::{
        Definition, KeyWindow, RetryPolicy,
        command::{FollowUp, NewMessage, Numbering, Offer},
        id::{
            ConsumerEpoch, ConsumerId, DeliveryNumber, MessageId, MessagePriority, OfferNumber,
            OrderingKey, PartitionId, PartitionNumber, ProducerEpoch, ProducerId, ProducerSequence,
            QueueId, QueueName, Sequence,
        },
    },
};

use crate::{
    table::{Band, ONE_TREE, Table, USUAL},
    world::{World, body, scattered},
};

/// Defines so many queues with so many partitions each, and returns these.
fn define(world: &mut World, queues: u64, partitions: u32) -> Vec<PartitionId> {
    let mut all = Vec::new();
    for queue in (1..=queues).map(QueueId) {
        let numbers = (0..partitions).map(PartitionNumber);
        all.extend(numbers.clone().map(|number| PartitionId { queue, number }));
        let definition = Definition {
            partitions,
            hosted: numbers.collect(),
            ..Definition::default()
        };
        world.apply(QueueCommand::Set {
            queue,
            revision: 1,
            definition,
        });
    }
    all
}

fn message(delay: u64) -> NewMessage {
    NewMessage {
        body: body(200),
        key: None,
        priority: MessagePriority::default(),
        delay: Millis(delay),
        ttl: None,
        id: None,
        number: None,
    }
}

/// Each message comes in a log entry of its own.
fn publish(world: &mut World, partition: PartitionId, count: u32, delay: u64) {
    for _ in 0..count {
        world.apply(QueueCommand::Publish {
            partition,
            producer: None,
            messages: vec![message(delay)],
        });
    }
}

fn attach(world: &mut World, partition: PartitionId, nth: u64) {
    world.apply(QueueCommand::Attach {
        partition,
        consumer: ConsumerId(scattered(nth)),
        received: None,
    });
}

#[test]
fn fixed_costs() {
    let mut table = Table::new();
    for (queues, partitions) in [(1_000, 1), (100, 256)] {
        let shape = format!("queues, {partitions} unused partitions");
        table.check(&shape, ONE_TREE, |it| drop(define(it, queues, partitions)));
    }
    table.check("partitions, a message each", USUAL, |world| {
        for partition in define(world, 250, 4) {
            publish(world, partition, 1, 0);
        }
    });
    // A restored partition lacks the roots of its empty trees.
    let emptied = Band {
        most_restored: 300,
        ..USUAL
    };
    table.check("partitions, emptied", emptied, |world| {
        for partition in define(world, 250, 4) {
            publish(world, partition, 1, 0);
            let below = Sequence(2);
            world.apply(QueueCommand::Purge { partition, below });
        }
    });
    for (queues, each) in [(1_000, 1), (4, 500)] {
        table.check(&format!("consumers, {each} of a queue"), USUAL, |world| {
            for partition in define(world, queues, 1) {
                (0..each).for_each(|nth| attach(world, partition, nth));
            }
        });
    }
    table.check("producers", USUAL, |world| {
        for partition in define(world, 4, 1) {
            for nth in 1..=500 {
                let producer = ProducerId(scattered(nth));
                world.apply(QueueCommand::OpenProducer {
                    partition,
                    producer,
                });
                let producer = Some(Numbering {
                    producer: ProducerEpoch(nth),
                    answered_below: ProducerSequence(1),
                });
                let number = Some(ProducerSequence(1));
                world.apply(QueueCommand::Publish {
                    partition,
                    producer,
                    messages: vec![NewMessage {
                        number,
                        ..message(0)
                    }],
                });
            }
        }
    });
    table.finish();
}

#[test]
fn messages_with_keys() {
    let mut table = Table::new();
    for (shape, window, every) in [
        ("indexed", 20_000, 1),
        ("beyond their window", 100, 1),
        ("beyond it, among others", 100, 2),
    ] {
        table.check(&format!("keys, {shape}"), USUAL, |world| {
            let partition = define(world, 1, 1)[0];
            world.apply(QueueCommand::SetKeyWindow(KeyWindow(window)));
            for nth in 0..20_000_u32 {
                let key = OrderingKey::new(&nth.to_string()).unwrap().hashed();
                let key = nth.is_multiple_of(every).then_some(key);
                world.apply(QueueCommand::Publish {
                    partition,
                    producer: None,
                    messages: vec![NewMessage { key, ..message(0) }],
                });
            }
        });
    }
    table.finish();
}

#[test]
fn messages() {
    let mut table = Table::new();
    for (shape, count, delay) in [("plain", 20_000, 0), ("delayed", 4_000, 3_600_000)] {
        table.check(&format!("messages, {shape}"), USUAL, |world| {
            let partition = define(world, 1, 1)[0];
            publish(world, partition, count, delay);
        });
    }
    // All three trees of leases get ascending keys.
    let leased = Band { least: 80, ..USUAL };
    table.check("messages, leased", leased, |world| {
        let partition = define(world, 1, 1)[0];
        publish(world, partition, 4_000, 0);
        attach(world, partition, 0);
        let offers = vec![Offer {
            consumer: ConsumerEpoch(1),
            number: OfferNumber(1),
            credit: 4_000,
        }];
        world.apply(QueueCommand::Offer { partition, offers });
    });
    table.finish();
}

#[test]
fn retries_and_follow_ups() {
    let mut table = Table::new();
    table.check("messages, delayed, to be cancelled", USUAL, |world| {
        let partition = define(world, 1, 1)[0];
        for nth in 0..4_000 {
            let publish = QueueCommand::Publish {
                partition,
                producer: None,
                messages: vec![message(3_600_000)],
            };
            let id = MessageId::new(&scattered(nth).to_string()).ok();
            world.apply(QueueCommand::WithCancelIds(Box::new(publish), vec![id]));
        }
    });
    let lease_all = |world: &mut World| {
        let partition = define(world, 1, 1)[0];
        let retry = RetryPolicy {
            attempt_timeout: Some(Millis(3_600_000)),
            ..RetryPolicy::default()
        };
        world.apply(QueueCommand::Set {
            queue: partition.queue,
            revision: 2,
            definition: Definition {
                partitions: 1,
                hosted: [partition.number].into(),
                retry,
                ..Definition::default()
            },
        });
        publish(world, partition, 4_000, 0);
        attach(world, partition, 0);
        let offers = vec![Offer {
            consumer: ConsumerEpoch(1),
            number: OfferNumber(1),
            credit: 4_000,
        }];
        world.apply(QueueCommand::Offer { partition, offers });
        partition
    };
    let ascending = || Band { least: 80, ..USUAL };
    table.check("messages, leased, with a timeout", ascending(), |world| {
        lease_all(world);
    });
    table.check("follow-ups", ascending(), |world| {
        let partition = lease_all(world);
        for number in (1..=4_000).map(DeliveryNumber) {
            let (to, message) = (QueueName::new("shipments").unwrap(), message(0));
            world.apply(QueueCommand::AckWithFollowUps {
                partition,
                consumer: ConsumerEpoch(1),
                follow_ups: vec![FollowUp {
                    number,
                    to,
                    message,
                }],
            });
        }
    });
    table.finish();
}
