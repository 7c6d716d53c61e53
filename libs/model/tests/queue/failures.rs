//! Suspects, error texts and dead letters, in entries that advance the clock.

use lockstep_model::{
    LogIndex, Millis, ShardTime,
    codec::{Decode, Encode, Reader},
    queue::{
        Definition, Delivery, Entry, ErrorText, FIRST_ISOLATION, Head, MAX_ERROR_BYTES, Oldest,
        Overflow, Published, QueueAnswer, QueueCommand, QueueEffect, QueueQuery, QueueReply,
        Queues,
        command::{DeliveryError, NewMessage, Offer, Settlement, Verdict},
        id::{ConsumerEpoch, ConsumerId, MessagePriority, OfferNumber, QueueId, Sequence},
    },
};

use crate::rules::{HERE, definition, plain};

mod follow_ups;
mod for_sqs;
mod key_window;
mod limits;
mod plain_keys;
mod retry_policy;
mod schedules;

const CONSUMER: ConsumerEpoch = ConsumerEpoch(1);
const VISIBILITY: Millis = Millis(1_000);

struct World {
    queues: Queues,
    index: u64,
    at: ShardTime,
}

impl World {
    fn new(definition: Definition, messages: Vec<NewMessage>) -> Self {
        let mut world = Self {
            queues: Queues::new(),
            index: 0,
            at: ShardTime(1),
        };
        world.apply(QueueCommand::Set {
            queue: QueueId(1),
            revision: 1,
            definition: Definition {
                visibility: VISIBILITY,
                ..definition
            },
        });
        world.apply(QueueCommand::Attach {
            partition: HERE,
            consumer: ConsumerId(1),
            received: None,
        });
        world.publish(messages);
        world
    }

    /// Both the command and the state go through their encodings.
    fn apply(&mut self, command: QueueCommand) -> (QueueReply, Vec<QueueEffect>) {
        let mut bytes = Vec::new();
        command.encode_into(&mut bytes);
        self.queues.encode_into(&mut bytes);
        self.queues.encode_failures(&mut bytes);
        self.queues.encode_id_sequences(&mut bytes);
        self.queues.encode_first_receives(&mut bytes);
        self.queues.encode_row_limits(&mut bytes);
        self.queues.encode_attempts(&mut bytes);
        self.queues.encode_plain_keys(&mut bytes);
        self.queues.encode_tails(&mut bytes);
        self.queues.encode_lease_starts(&mut bytes);
        self.queues.encode_delayed_ids(&mut bytes);
        self.queues.encode_follow_ups(&mut bytes);
        self.queues.encode_lease_limits(&mut bytes);
        let input = &mut Reader::new(&bytes);
        assert_eq!(QueueCommand::decode_from(input).unwrap(), command);
        self.queues = Queues::decode_from(input).unwrap();
        self.queues.decode_failures(input).unwrap();
        self.queues.decode_id_sequences(input).unwrap();
        self.queues.decode_first_receives(input).unwrap();
        self.queues.decode_row_limits(input).unwrap();
        self.queues.decode_attempts(input).unwrap();
        self.queues.decode_plain_keys(input).unwrap();
        self.queues.decode_tails(input).unwrap();
        self.queues.decode_lease_starts(input).unwrap();
        self.queues.decode_delayed_ids(input).unwrap();
        self.queues.decode_follow_ups(input).unwrap();
        self.queues.decode_lease_limits(input).unwrap();
        assert_eq!(input.remaining(), 0);
        self.index += 1;
        self.queues.begin(Entry {
            index: LogIndex(self.index),
            at: self.at,
        });
        self.queues.advance(self.at);
        (self.queues.execute(command).unwrap(), self.queues.finish())
    }

    fn publish(&mut self, messages: Vec<NewMessage>) -> QueueReply {
        let command = QueueCommand::Publish {
            partition: HERE,
            producer: None,
            messages,
        };
        self.apply(command).0
    }

    fn offer(&mut self, head: Head, credit: u32) -> Vec<Delivery> {
        let offers = vec![Offer {
            consumer: CONSUMER,
            number: OfferNumber(self.index),
            credit,
        }];
        let (_, effects) = self.apply(QueueCommand::OfferFor {
            partition: HERE,
            head,
            offers,
        });
        let deliveries = effects.into_iter().flat_map(|effect| match effect {
            QueueEffect::Deliver { deliveries, .. } => deliveries,
            _ => Vec::new(),
        });
        deliveries.collect()
    }

    fn settle(&mut self, delivery: &Delivery, settlement: Settlement, error: &str) {
        let number = delivery.number;
        self.apply(QueueCommand::SettleWithErrors {
            partition: HERE,
            consumer: CONSUMER,
            verdicts: vec![Verdict {
                from: number,
                to: number,
                settlement,
            }],
            errors: vec![DeliveryError {
                number,
                text: ErrorText::truncated(error).unwrap(),
            }],
        });
    }

    fn mark(&mut self, delivery: &Delivery, oldest: Oldest) {
        self.apply(QueueCommand::MarkOldest {
            partition: HERE,
            consumer: CONSUMER,
            number: delivery.number,
            oldest,
        });
    }

    fn wait(&mut self, span: Millis) -> Vec<QueueEffect> {
        self.at = self.at.plus(span);
        self.apply(QueueCommand::ExpireDue).1
    }

    /// Sequence, attempts and error text of each message.
    fn inspect(&self, dead_only: bool) -> Vec<(u64, u32, String)> {
        let QueueAnswer::Inspected(all) = self.queues.query(&QueueQuery::Inspect {
            partition: HERE,
            after: Sequence(0),
            limit: 100,
            dead_only,
        }) else {
            panic!("another answer");
        };
        let all = all.into_iter().map(|(view, error)| {
            let error = error.map(|text| text.as_str().to_owned());
            (view.sequence.0, view.attempts, error.unwrap_or_default())
        });
        all.collect()
    }
}

fn tries(deliveries: &[Delivery]) -> Vec<(u64, u32)> {
    let all = deliveries.iter();
    all.map(|one| (one.sequence.0, one.attempts)).collect()
}

#[test]
fn only_the_message_that_is_alone_when_its_lease_runs_out_is_given_up() {
    let three = Definition {
        max_deliveries: 3,
        ..definition()
    };
    let mut world = World::new(three, vec![plain(); 3]);
    let both = world.offer(Head::Plain, 2);
    world.mark(&both[0], Oldest::OfSeveral);
    let (partition, head) = (HERE, Head::Suspect);
    let effects = world.wait(VISIBILITY);
    assert!(effects.contains(&QueueEffect::AvailableFor { partition, head }));
    assert_eq!(world.offer(Head::Plain, 9), [], "the third keeps its place");
    // The first try counts once the second has shown that this message is the cause.
    for attempts in [0, 2] {
        assert_eq!(tries(&world.offer(Head::Suspect, 9)), [(1, attempts)]);
        world.wait(VISIBILITY);
    }
    assert_eq!(world.inspect(true), [(1, 3, String::new())]);
    assert_eq!(tries(&world.offer(Head::Suspect, 9)), [(2, 0)]);
    assert_eq!(world.offer(Head::Suspect, 9), []);
    assert_eq!(tries(&world.offer(Head::Plain, 9)), [(3, 0)]);
}

#[test]
fn isolation_ends_with_time_only_after_the_first_lease_and_with_a_nack_always() {
    let mut world = World::new(definition(), vec![plain(); 2]);
    world.offer(Head::Plain, 2);
    world.wait(VISIBILITY);
    world.wait(FIRST_ISOLATION);
    let together = world.offer(Head::Plain, 2);
    assert_eq!(tries(&together), [(1, 0), (2, 0)]);
    world.wait(VISIBILITY);
    world.wait(FIRST_ISOLATION);
    assert_eq!(world.offer(Head::Plain, 2), []);
    let alone = world.offer(Head::Suspect, 1);
    assert!(together[0].is_first_suspect && !alone[0].is_first_suspect);
    world.settle(&alone[0], Settlement::Nack { delay: Millis(0) }, "no");
    assert_eq!(tries(&world.offer(Head::Plain, 2)), [(1, 1)]);
}

#[test]
fn credit_for_urgent_messages_takes_no_others() {
    let priority = MessagePriority::new(5).unwrap();
    let two = Definition {
        partitions: 2,
        ..definition()
    };
    let urgent = NewMessage {
        priority,
        ..plain()
    };
    let mut world = World::new(two, vec![plain(), urgent]);
    assert_eq!(
        world.queues.head(HERE, world.at),
        Some(Head::Urgent(priority))
    );
    assert_eq!(tries(&world.offer(Head::Urgent(priority), 9)), [(2, 0)]);
    assert_eq!(world.queues.head(HERE, world.at), Some(Head::Plain));
}

#[test]
fn dead_letters_keep_their_errors_and_are_redriven_or_dropped_singly() {
    for dead_letter in [None, Some(QueueId(2))] {
        let definition = Definition {
            dead_letter,
            ..definition()
        };
        let mut world = World::new(definition, vec![plain(); 4]);
        let long = "€".repeat(MAX_ERROR_BYTES);
        for (delivery, error) in world.offer(Head::Plain, 3).iter().zip(["a", "b", &long]) {
            world.settle(delivery, Settlement::Reject, error);
        }
        let partition = HERE;
        let one = QueueReply::Handled {
            count: 1,
            more: false,
        };
        let sequences = vec![Sequence(1), Sequence(4)];
        let redrive = QueueCommand::RedriveEach {
            partition,
            sequences,
        };
        assert_eq!(world.apply(redrive).0, one);
        let sequences = vec![Sequence(2), Sequence(4)];
        let drop = QueueCommand::DropEach {
            partition,
            sequences,
        };
        assert_eq!(world.apply(drop).0, one);
        let cut = "€".repeat(MAX_ERROR_BYTES / 3);
        let expected = [(3, 1, cut), (4, 0, String::new()), (5, 0, String::new())];
        assert_eq!(world.inspect(false), expected);
        assert_eq!(world.inspect(true), expected[..1]);
    }
}

#[test]
fn dead_letters_make_room_where_the_oldest_is_dropped() {
    for dead_letter in [None, Some(QueueId(2))] {
        let bounded = Definition {
            max_length: 2,
            overflow: Overflow::DropOldest,
            dead_letter,
            ..definition()
        };
        let mut world = World::new(bounded, vec![plain(); 2]);
        for delivery in world.offer(Head::Plain, 2) {
            world.settle(&delivery, Settlement::Reject, "no");
        }
        let stored = QueueReply::Published(vec![Published::Stored(Sequence(3))]);
        assert_eq!(world.publish(vec![plain()]), stored);
        let expected = [(2, 1, "no".to_owned()), (3, 0, String::new())];
        assert_eq!(world.inspect(false), expected);
    }
}
