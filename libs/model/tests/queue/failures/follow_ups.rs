//! Follow-ups: the bound of an outbox, and how their queue takes them.

use lockstep_model::queue::{
    MAX_FOLLOW_UPS, QueueRefusal,
    command::FollowUp,
    id::{MoveNumber, PartitionId, ProducerSequence, QueueName},
};

use super::*;

fn receive(world: &mut World, confirmed_below: u64, numbers: &[u64]) -> Vec<Published> {
    let messages = numbers.iter().map(|number| NewMessage {
        number: Some(ProducerSequence(*number)),
        ..plain()
    });
    let (QueueReply::Published(all), _) = world.apply(QueueCommand::ReceiveFollowUps {
        partition: HERE,
        source: PartitionId {
            queue: QueueId(9),
            ..HERE
        },
        confirmed_below: MoveNumber(confirmed_below),
        messages: messages.collect(),
    }) else {
        panic!("another reply");
    };
    all
}

#[test]
fn a_follow_up_is_stored_once_even_if_it_comes_again_after_days() {
    let bounded = Definition {
        max_length: 3,
        ..definition()
    };
    let mut world = World::new(bounded, vec![plain()]);
    let stored = |sequence| Published::Stored(Sequence(sequence));
    let full = Published::Refused(QueueRefusal::TooManyMessages { limit: 3 });
    let first = receive(&mut world, 5, &[5, 7, 8, 9]);
    assert_eq!(first, [stored(2), stored(3), full.clone(), full]);
    world.wait(Millis(6 * 86_400_000));
    world.apply(QueueCommand::Purge {
        partition: HERE,
        below: Sequence(4),
    });
    let duplicate = || Published::Duplicate;
    assert_eq!(
        receive(&mut world, 7, &[7, 8, 9]),
        [duplicate(), stored(4), stored(5)]
    );
    let from_earlier_leader = receive(&mut world, 5, &[5, 7]);
    assert_eq!(from_earlier_leader, [duplicate(), duplicate()]);
}

#[test]
fn a_partition_delivers_nothing_while_its_outbox_is_full() {
    let most = MAX_FOLLOW_UPS as u32;
    let mut world = World::new(definition(), vec![plain(); most as usize + 1]);
    let deliveries = world.offer(Head::Plain, most);
    let follow_ups = deliveries.iter().map(|delivery| FollowUp {
        number: delivery.number,
        to: QueueName::new("next").unwrap(),
        message: plain(),
    });
    world.apply(QueueCommand::AckWithFollowUps {
        partition: HERE,
        consumer: CONSUMER,
        follow_ups: follow_ups.collect(),
    });
    assert_eq!(world.offer(Head::Plain, 1), []);
    assert!(world.queues.is_idle(HERE, world.at));
    let (partition, moves) = (HERE, vec![MoveNumber(1)]);
    let (_, effects) = world.apply(QueueCommand::ConfirmMoves { partition, moves });
    assert!(effects.contains(&QueueEffect::Available { partition }));
    assert_eq!(world.offer(Head::Plain, 1).len(), 1);
}

#[test]
fn a_full_queue_takes_its_own_follow_ups() {
    let bounded = Definition {
        max_length: 1,
        ..definition()
    };
    let mut world = World::new(bounded, vec![plain()]);
    let (reply, _) = world.apply(QueueCommand::ReceiveFollowUps {
        partition: HERE,
        source: HERE,
        confirmed_below: MoveNumber(1),
        messages: vec![NewMessage {
            number: Some(ProducerSequence(1)),
            ..plain()
        }],
    });
    let stored = vec![Published::Stored(Sequence(2))];
    assert_eq!(reply, QueueReply::Published(stored));
    let full = Published::Refused(QueueRefusal::TooManyMessages { limit: 1 });
    assert_eq!(receive(&mut world, 1, &[1]), [full]);
}
