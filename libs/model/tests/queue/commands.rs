//! Random commands for a few queues, so that most of them do something. The fuzzer uses them too.

use lockstep_model::{
    Millis,
    body::Body,
    queue::{
        Definition, KeyWindow, Overflow, QueueCommand, RetryPolicy,
        command::{
            DeathReason, FollowUp, MoveCause, MovedMessage, NewMessage, Numbering, Offer, Received,
            Settlement, Verdict,
        },
        id::{
            ConsumerEpoch, ConsumerId, DeliveryNumber, MessageId, MessagePriority, MoveNumber,
            OfferNumber, OrderingKey, PartitionId, PartitionNumber, ProducerEpoch, ProducerId,
            ProducerSequence, QueueId, QueueName, Sequence,
        },
    },
};
use proptest::{collection::vec, option, prelude::*, sample::select};

const QUEUES: u64 = 3;
const PARTITIONS: u32 = 2;

pub(crate) fn partition() -> impl Strategy<Value = PartitionId> {
    // Queue 1 most of the time, so that its messages meet.
    let queue = prop_oneof![8 => Just(1), 3 => Just(2), 1 => 3..=QUEUES + 1];
    let number = prop_oneof![12 => Just(0), 1 => 1..=PARTITIONS];
    (queue, number).prop_map(|(queue, number)| PartitionId {
        queue: QueueId(queue),
        number: PartitionNumber(number),
    })
}

fn retry_policy() -> impl Strategy<Value = RetryPolicy> {
    let span = |range: std::ops::Range<u64>| option::of(range.prop_map(Millis));
    let spans = (span(1..2_000), span(2_000..6_000), span(1_000..12_000));
    let any = (spans, any::<bool>()).prop_map(|((min, max, timeout), blocks)| RetryPolicy {
        min_backoff: min,
        max_backoff: max,
        attempt_timeout: timeout,
        dead_letters_block_key: blocks,
    });
    prop_oneof![1 => Just(RetryPolicy::default()), 2 => any]
}

pub(crate) fn definition() -> impl Strategy<Value = Definition> {
    let limits = (
        prop_oneof![Just(1_000_u64), 2..9_u64],
        prop_oneof![Just(1_000_u64), 5..20_u64],
        any::<bool>(),
        1..6_u32,
    );
    let modes = (
        prop_oneof![4 => Just(false), 1 => Just(true)],
        prop_oneof![4 => Just(false), 1 => Just(true)],
        option::of(Just(QueueId(2))),
        1..4_u32,
    );
    let times = (1_000..9_000_u64, 0..9_000_u64, 4..9_u32);
    (limits, modes, times, retry_policy()).prop_map(|(limits, modes, times, retry)| {
        let (max_length, max_bytes, drops, max_in_flight) = limits;
        let (single_active, paused, dead_letter, max_deliveries) = modes;
        let (visibility, id_window, max_message_bytes) = times;
        Definition {
            partitions: PARTITIONS,
            hosted: (0..PARTITIONS).map(PartitionNumber).collect(),
            visibility: Millis(visibility),
            max_deliveries,
            dead_letter,
            single_active,
            paused,
            require_encryption: single_active,
            max_in_flight,
            max_length,
            max_bytes,
            overflow: if drops {
                Overflow::DropOldest
            } else {
                Overflow::Reject
            },
            max_message_bytes,
            id_window: Millis(id_window),
            retry,
            deletion_protection: paused,
            ..Definition::default()
        }
    })
}

/// Hashed, or with its text as earlier releases have stored it.
fn key() -> impl Strategy<Value = Option<OrderingKey>> {
    let some = || select(vec!["a", "b", "c", "d"]).prop_map(|key| OrderingKey::new(key).unwrap());
    prop_oneof![
        2 => Just(None),
        1 => some().prop_map(Some),
        3 => some().prop_map(|key| Some(key.hashed())),
    ]
}

fn priority() -> impl Strategy<Value = MessagePriority> {
    prop_oneof![3 => Just(0), 1 => 0..3_u8].prop_map(|number| MessagePriority::new(number).unwrap())
}

fn body() -> impl Strategy<Value = Body> {
    (0..6_u32).prop_map(|length| Body {
        length,
        checksum: length,
    })
}

fn message() -> impl Strategy<Value = NewMessage> {
    let plain = (body(), key()).prop_map(|(body, key)| NewMessage {
        body,
        key,
        priority: MessagePriority::default(),
        delay: Millis(0),
        ttl: None,
        id: None,
        number: None,
    });
    let delay = prop_oneof![2 => Just(0), 1 => 1..4_000_u64].prop_map(Millis);
    let ttl = option::of((1..9_000_u64).prop_map(Millis));
    let id = option::of(select(vec!["m", "n"]).prop_map(|id| MessageId::new(id).unwrap()));
    let number = option::of((0..8_u64).prop_map(ProducerSequence));
    let any = (body(), key(), priority(), delay, ttl, id, number).prop_map(
        |(body, key, priority, delay, ttl, id, number)| NewMessage {
            body,
            key,
            priority,
            delay,
            ttl,
            id,
            number,
        },
    );
    prop_oneof![plain, any]
}

fn moved() -> impl Strategy<Value = MovedMessage> {
    let cause = prop_oneof![
        Just(MoveCause::Redrive),
        (1..4_u32).prop_map(|attempts| MoveCause::Dead {
            reason: DeathReason::Rejected,
            attempts
        })
    ];
    (0..6_u64, 1..9_u64, cause, body(), key(), priority()).prop_map(
        |(number, sequence, cause, body, key, priority)| MovedMessage {
            number: MoveNumber(number),
            sequence: Sequence(sequence),
            cause,
            body,
            key,
            priority,
        },
    )
}

fn epoch() -> impl Strategy<Value = ConsumerEpoch> {
    prop_oneof![6 => 1..4_u64, 1 => 1..9_u64].prop_map(ConsumerEpoch)
}

fn verdict() -> impl Strategy<Value = Verdict> {
    let settlement = prop_oneof![
        Just(Settlement::Ack),
        prop_oneof![Just(0), 1..4_000_u64].prop_map(|delay| Settlement::Nack {
            delay: Millis(delay)
        }),
        Just(Settlement::Backoff),
        Just(Settlement::Reject),
        Just(Settlement::GiveBack),
        (1_000..9_000_u64).prop_map(|by| Settlement::Extend { by: Millis(by) }),
    ];
    (1..16_u64, 0..4_u64, settlement).prop_map(|(from, more, settlement)| Verdict {
        from: DeliveryNumber(from),
        to: DeliveryNumber(from + more),
        settlement,
    })
}

fn moves() -> impl Strategy<Value = Vec<MoveNumber>> {
    vec((1..6_u64).prop_map(MoveNumber), 1..3)
}

fn below() -> impl Strategy<Value = Sequence> {
    prop_oneof![(0..20_u64), Just(u64::MAX)].prop_map(Sequence)
}

/// Sets a small key window, or indexes keys. These need not be what was published: the model cannot know.
fn key_window_command() -> impl Strategy<Value = QueueCommand> {
    let key = select(vec!["a", "b", "c", "d"]).prop_map(|key| OrderingKey::new(key).unwrap());
    let keys = (prop_oneof![Just(1), 1..20_u64], vec(key, 1..30)).prop_map(|(first, keys)| {
        let keys = keys.iter().map(OrderingKey::hashed);
        (first..).map(Sequence).zip(keys).collect()
    });
    prop_oneof![
        1 => (1..12_u32).prop_map(|size| QueueCommand::SetKeyWindow(KeyWindow(size))),
        3 => (partition(), keys).prop_map(|(partition, keys)| QueueCommand::IndexKeys { partition, keys }),
    ]
}

/// Publishes messages that can be cancelled, or cancels some.
fn cancel_command() -> impl Strategy<Value = QueueCommand> {
    let id = || select(vec!["m", "n"]).prop_map(|id| MessageId::new(id).unwrap());
    let delayed = (message(), 1..9_000_u64).prop_map(|(message, delay)| NewMessage {
        delay: Millis(delay),
        id: None,
        number: None,
        ..message
    });
    let all = vec(
        (
            prop_oneof![3 => delayed, 1 => message()],
            option::weighted(0.8, id()),
        ),
        1..4,
    );
    let publish = (partition(), all).prop_map(|(partition, all)| {
        let (messages, ids) = all.into_iter().unzip();
        let publish = QueueCommand::Publish {
            partition,
            producer: None,
            messages,
        };
        QueueCommand::WithCancelIds(Box::new(publish), ids)
    });
    let cancel = (partition(), id()).prop_map(|(partition, id)| QueueCommand::CancelDelayed {
        queue: partition.queue,
        id,
    });
    prop_oneof![publish, cancel]
}

fn ack_with_follow_ups() -> impl Strategy<Value = QueueCommand> {
    let one =
        (1..6_u64, select(vec!["x", "y"]), message()).prop_map(|(number, to, message)| FollowUp {
            number: DeliveryNumber(number),
            to: QueueName::new(to).unwrap(),
            message,
        });
    (partition(), epoch(), vec(one, 1..4)).prop_map(|(partition, consumer, follow_ups)| {
        QueueCommand::AckWithFollowUps {
            partition,
            consumer,
            follow_ups,
        }
    })
}

pub(crate) fn command() -> impl Strategy<Value = QueueCommand> {
    let set = (1..=QUEUES, 1..9_u64, definition()).prop_map(|(queue, revision, definition)| {
        QueueCommand::Set {
            queue: QueueId(queue),
            revision,
            definition,
        }
    });
    let numbering = option::of(
        (1..3_u64, 0..5_u64).prop_map(|(producer, below)| Numbering {
            producer: ProducerEpoch(producer),
            answered_below: ProducerSequence(below),
        }),
    );
    let publish = (partition(), numbering, vec(message(), 1..5)).prop_map(
        |(partition, producer, messages)| QueueCommand::Publish {
            partition,
            producer,
            messages,
        },
    );
    let producer =
        (partition(), 1..3_u64).prop_map(|(partition, producer)| QueueCommand::OpenProducer {
            partition,
            producer: ProducerId(producer),
        });
    let received = option::of((epoch(), 0..9_u64)).prop_map(|received| {
        received.map(|(consumer, last)| Received {
            consumer,
            last: DeliveryNumber(last),
        })
    });
    let attach = (partition(), 1..4_u64, received).prop_map(|(partition, consumer, received)| {
        QueueCommand::Attach {
            partition,
            consumer: ConsumerId(consumer),
            received,
        }
    });
    let offer = (epoch(), 1..60_u64, 0..5_u32).prop_map(|(consumer, number, credit)| Offer {
        consumer,
        number: OfferNumber(number),
        credit,
    });
    let offer = (partition(), vec(offer, 1..4))
        .prop_map(|(partition, offers)| QueueCommand::Offer { partition, offers });
    let settle =
        (partition(), epoch(), vec(verdict(), 1..3)).prop_map(|(partition, consumer, verdicts)| {
            QueueCommand::Settle {
                partition,
                consumer,
                verdicts,
            }
        });
    let receive = (partition(), partition(), 0..4_u64, vec(moved(), 1..3)).prop_map(
        |(partition, source, below, messages)| QueueCommand::ReceiveMoved {
            partition,
            source,
            confirmed_below: MoveNumber(below),
            messages,
        },
    );
    prop_oneof![
        2 => set,
        1 => (2..=QUEUES).prop_map(|queue| QueueCommand::Remove { queue: QueueId(queue) }),
        12 => publish,
        6 => key_window_command(),
        2 => producer,
        1 => (partition(), 1..3_u64).prop_map(|(partition, id)| QueueCommand::CloseProducer {
            queue: partition.queue,
            producer: ProducerId(id)
        }),
        4 => attach,
        1 => (partition(), epoch()).prop_map(|(partition, consumer)| QueueCommand::Detach {
            partition,
            consumer
        }),
        12 => offer,
        12 => settle,
        3 => ack_with_follow_ups(),
        4 => cancel_command(),
        6 => Just(QueueCommand::ExpireDue),
        2 => receive,
        2 => (partition(), moves()).prop_map(|(partition, moves)| QueueCommand::ConfirmMoves {
            partition,
            moves
        }),
        1 => (partition(), moves()).prop_map(|(partition, moves)| QueueCommand::AbandonMoves {
            partition,
            moves
        }),
        2 => (partition(), below())
            .prop_map(|(partition, below)| QueueCommand::Redrive { partition, below }),
        1 => (partition(), below())
            .prop_map(|(partition, below)| QueueCommand::Purge { partition, below }),
    ]
}
