//! What a retry policy does where the random histories do not reach: with suspects, SQS, retention and little memory.

use lockstep_model::{
    Timestamp,
    queue::{
        ATTEMPT_TIMED_OUT, RetryPolicy,
        command::{MessageVerdict, SqsConsumers, SqsMode},
        id::{MessageId, OrderingKey},
    },
};

use super::*;

const BACKOFF: Millis = Millis(5_000);
const POLICY: RetryPolicy = RetryPolicy {
    min_backoff: Some(BACKOFF),
    max_backoff: Some(BACKOFF),
    attempt_timeout: Some(Millis(2_000)),
    dead_letters_block_key: true,
};
const FOR_LONG: Settlement = Settlement::Extend { by: Millis(60_000) };

fn with_policy() -> Definition {
    Definition {
        retry: POLICY,
        ..definition()
    }
}

fn keyed() -> NewMessage {
    NewMessage {
        key: Some(OrderingKey::new("k").unwrap().hashed()),
        ..plain()
    }
}

fn receive(world: &mut World, mode: SqsMode, credit: u32) -> Vec<Delivery> {
    let (_, effects) = world.apply(QueueCommand::OfferWithSqs {
        partition: HERE,
        head: Head::Plain,
        offers: vec![Offer {
            consumer: CONSUMER,
            number: OfferNumber(world.index),
            credit,
        }],
        sqs: SqsConsumers {
            modes: [(CONSUMER, mode)].into(),
            wall: Timestamp(7),
        },
    });
    let deliveries = effects.into_iter().flat_map(|effect| match effect {
        QueueEffect::Deliver { deliveries, .. } => deliveries,
        _ => Vec::new(),
    });
    deliveries.collect()
}

fn extend_by_sequence(world: &mut World, delivery: &Delivery) -> bool {
    let verdicts = vec![MessageVerdict {
        sequence: delivery.sequence,
        consumer: CONSUMER,
        number: delivery.number,
        settlement: FOR_LONG,
    }];
    let (reply, _) = world.apply(QueueCommand::SettleBySequence {
        partition: HERE,
        verdicts,
    });
    reply == QueueReply::Settled(vec![1])
}

#[test]
fn an_attempt_that_times_out_counts_only_if_its_message_was_alone() {
    let mut world = World::new(with_policy(), vec![plain(); 2]);
    for delivery in world.offer(Head::Plain, 2) {
        world.settle(&delivery, FOR_LONG, "slow");
    }
    world.wait(Millis(2_000));
    let alone = world.offer(Head::Suspect, 9);
    assert_eq!(
        tries(&alone),
        [(1, 0)],
        "both may only have been prefetched"
    );
    world.settle(&alone[0], FOR_LONG, "slow");
    world.wait(Millis(2_000));
    assert_eq!(
        world.inspect(false)[0],
        (1, 1, ATTEMPT_TIMED_OUT.to_owned())
    );
    assert_eq!(tries(&world.offer(Head::Suspect, 9)), [(2, 0)]);
    assert_eq!(world.queues.head(HERE, world.at), None, "it backs off");
    world.wait(BACKOFF);
    assert_eq!(tries(&world.offer(Head::Suspect, 9)), [(1, 1)]);
}

#[test]
fn a_client_of_sqs_backs_off_and_cannot_bring_its_attempt_back() {
    let counting = Definition {
        count_timeouts: true,
        ..with_policy()
    };
    let mut world = World::new(counting, vec![plain()]);
    let first = receive(&mut world, SqsMode::Standard, 1).remove(0);
    assert!(extend_by_sequence(&mut world, &first));
    world.wait(Millis(2_000));
    assert!(!extend_by_sequence(&mut world, &first));
    world.wait(Millis(BACKOFF.0 - 1));
    assert_eq!(receive(&mut world, SqsMode::Standard, 1), []);
    world.wait(Millis(1));
    assert_eq!(tries(&receive(&mut world, SqsMode::Standard, 1)), [(1, 1)]);
    assert!(!extend_by_sequence(&mut world, &first));
}

#[test]
fn the_first_dead_letter_of_a_batch_holds_back_the_rest_and_outlasts_the_retention() {
    let once = Definition {
        count_timeouts: true,
        max_deliveries: 1,
        retention: Some(Millis(10_000)),
        ..with_policy()
    };
    let mut world = World::new(once, vec![keyed(); 2]);
    assert_eq!(receive(&mut world, SqsMode::Fifo, 2).len(), 2);
    world.wait(VISIBILITY);
    assert_eq!(world.inspect(true), [(1, 1, String::new())]);
    world.wait(Millis(10_000));
    world.publish(vec![keyed()]);
    assert_eq!(receive(&mut world, SqsMode::Fifo, 2), []);
    world.apply(QueueCommand::RedriveEach {
        partition: HERE,
        sequences: vec![Sequence(1)],
    });
    let again = receive(&mut world, SqsMode::Fifo, 9);
    assert_eq!(tries(&again), [(1, 0), (3, 0)]);
}

#[test]
fn a_queue_that_may_not_grow_still_backs_off() {
    for (definition, settlement) in [
        (definition(), Settlement::Backoff),
        (with_policy(), Settlement::Nack { delay: BACKOFF }),
        (with_policy(), Settlement::Reject),
    ] {
        let mut world = World::new(definition, vec![plain()]);
        world.limit(true);
        let delivery = world.offer(Head::Plain, 1).remove(0);
        world.settle(&delivery, settlement, "no");
        assert_eq!(world.inspect(false), [(1, 1, "no".to_owned())]);
        assert_eq!(world.offer(Head::Plain, 1), []);
    }
}

#[test]
fn a_cancelled_message_can_be_replaced_at_once_and_cancelled_after_its_id_window() {
    const DAY: Millis = Millis(86_400_000);
    let id = MessageId::new("reminder").unwrap();
    let publish = QueueCommand::Publish {
        partition: HERE,
        producer: None,
        messages: vec![NewMessage {
            delay: Millis(2 * DAY.0),
            id: Some(id.clone()),
            ..plain()
        }],
    };
    let publish = QueueCommand::WithCancelIds(Box::new(publish), vec![Some(id.clone())]);
    let cancel = QueueCommand::CancelDelayed {
        queue: HERE.queue,
        id,
    };
    let mut world = World::new(definition(), vec![plain()]);
    for (sequence, wait) in [(2, Millis(0)), (3, DAY)] {
        let stored = QueueReply::Published(vec![Published::Stored(Sequence(sequence))]);
        assert_eq!(world.apply(publish.clone()).0, stored);
        world.wait(wait);
        for count in [1, 0] {
            let more = false;
            assert_eq!(
                world.apply(cancel.clone()).0,
                QueueReply::Handled { count, more }
            );
        }
    }
    assert_eq!(world.inspect(false), [(1, 0, String::new())]);
}
