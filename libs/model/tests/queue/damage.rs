//! Snapshots whose checksum is right and whose numbers are not.

use lockstep_model::{
    Batch, LogIndex, Machine, Millis, Query, QueueCommand, QueueQuery, ShardId, ShardTime,
    Timestamp,
    codec::put_varint,
    queue::{
        KeyWindow,
        command::{NewMessage, Offer},
        id::{ConsumerEpoch, ConsumerId, OfferNumber, OrderingKey},
    },
};

use crate::rules::{HERE, definition, plain};

/// Publishes messages with and without keys, and leases one of each. Two are beyond the key window.
fn work(machine: &mut Machine, index: u64, at: u64) {
    let partition = HERE;
    let offer = Offer {
        consumer: ConsumerEpoch(1),
        number: OfferNumber(index),
        credit: 2,
    };
    let keyed = |key| NewMessage {
        key: Some(OrderingKey::new(key).unwrap().hashed()),
        ..plain()
    };
    let with_ttl = NewMessage {
        ttl: Some(Millis(99)),
        ..keyed("b")
    };
    let commands = [
        QueueCommand::Set {
            queue: HERE.queue,
            revision: 1,
            definition: definition(),
        },
        QueueCommand::SetKeyWindow(KeyWindow(2)),
        QueueCommand::Publish {
            partition,
            producer: None,
            messages: vec![
                plain(),
                plain(),
                keyed("a"),
                keyed("b"),
                keyed("a"),
                with_ttl,
            ],
        },
        QueueCommand::Attach {
            partition,
            consumer: ConsumerId(1),
            received: None,
        },
        QueueCommand::Offer {
            partition,
            offers: vec![offer],
        },
    ];
    let batch = Batch {
        at: ShardTime(at),
        wall: Timestamp(0),
        commands: commands.map(Into::into).into(),
    };
    machine.apply(LogIndex(index), batch);
}

fn used() -> Machine {
    let mut machine = Machine::new_data(ShardId(1));
    work(&mut machine, 1, 5);
    machine
}

#[test]
fn a_wrong_number_is_refused_or_leads_to_states_that_can_be_restored() {
    let snapshot = used().snapshot();
    let state = &snapshot[..snapshot.len() - size_of::<u32>()];
    let mut spoiled = Vec::new();
    for at in 0..state.len() {
        for number in (0..128).chain([u64::MAX]) {
            let mut bytes = state[..at].to_vec();
            put_varint(&mut bytes, number);
            bytes.extend(&state[at + 1..]);
            bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
            if let Ok(mut machine) = Machine::restore(&bytes) {
                work(&mut machine, u64::MAX, 6);
                spoiled.extend(
                    Machine::restore(&machine.snapshot())
                        .err()
                        .map(|error| (at, error)),
                );
            }
        }
    }
    spoiled.dedup();
    assert_eq!(spoiled, []);
}

#[test]
fn a_restored_queue_counts_ages_up_to_the_time_of_its_shard() {
    let machine = used();
    let restored = Machine::restore(&machine.snapshot()).unwrap();
    let describe = Query::Queue(QueueQuery::Describe { queue: HERE.queue });
    assert_eq!(restored.query(&describe), machine.query(&describe));
}
