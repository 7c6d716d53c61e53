//! What queues can do for clients of Amazon SQS. Every step goes through a snapshot.

use lockstep_model::{
    Timestamp,
    queue::{
        Labels,
        attempt::ReceiveAttempt,
        command::{MAX_EXPIRED, MessageVerdict, SqsConsumers, SqsMode},
        definition::UNLIMITED_DELIVERIES,
        id::{DeliveryNumber, MessageId, OrderingKey},
        labels::{MAX_LABEL_BYTES, MAX_LABELS},
    },
};

use super::*;

pub(super) fn counting(max_deliveries: u32) -> Definition {
    Definition {
        count_timeouts: true,
        max_deliveries,
        ..definition()
    }
}

impl World {
    /// Whether it was settled, and the deliveries whose consumers were told that they are over.
    pub(super) fn by_sequence(
        &mut self,
        delivery: &Delivery,
        settlement: Settlement,
    ) -> (bool, Vec<u64>) {
        let (reply, effects) = self.apply(QueueCommand::SettleBySequence {
            partition: HERE,
            verdicts: vec![MessageVerdict {
                sequence: delivery.sequence,
                consumer: CONSUMER,
                number: delivery.number,
                settlement,
            }],
        });
        (reply == QueueReply::Settled(vec![1]), lapsed(&effects))
    }

    /// An offer for a client of SQS, whose wall clock reads the shard's time.
    pub(super) fn receive(&mut self, mode: SqsMode, credit: u32) -> Vec<Delivery> {
        let (_, effects) = self.apply(QueueCommand::OfferWithSqs {
            partition: HERE,
            head: Head::Plain,
            offers: vec![Offer {
                consumer: CONSUMER,
                number: OfferNumber(self.index),
                credit,
            }],
            sqs: SqsConsumers {
                modes: [(CONSUMER, mode)].into(),
                wall: Timestamp(self.at.0),
            },
        });
        let deliveries = effects.into_iter().flat_map(|effect| match effect {
            QueueEffect::Deliver { deliveries, .. } => deliveries,
            _ => Vec::new(),
        });
        deliveries.collect()
    }

    /// How many messages are ready, leased, delayed and dead.
    fn counts(&self) -> [u64; 4] {
        let query = QueueQuery::Describe { queue: QueueId(1) };
        let QueueAnswer::Queue(Some(view)) = self.queues.query(&query) else {
            panic!("another answer");
        };
        let counts = view.partitions[0].counts;
        [counts.ready, counts.leased, counts.delayed, counts.dead]
    }

    fn sequences(&self) -> Vec<u64> {
        self.inspect(false).iter().map(|seen| seen.0).collect()
    }
}

pub(super) fn lapsed(effects: &[QueueEffect]) -> Vec<u64> {
    let numbers = effects.iter().filter_map(|effect| match effect {
        QueueEffect::Lapsed { number, .. } => Some(number.0),
        _ => None,
    });
    numbers.collect()
}

#[test]
fn every_timeout_counts_and_isolates_nothing() {
    let mut world = World::new(counting(2), vec![plain(); 2]);
    for attempts in [0, 1] {
        let both = world.offer(Head::Plain, 9);
        assert_eq!(tries(&both), [(1, attempts), (2, attempts)]);
        world.wait(VISIBILITY);
    }
    assert_eq!(world.inspect(true).len(), 2);
}

#[test]
fn unlimited_deliveries_never_give_a_message_up() {
    let mut world = World::new(counting(UNLIMITED_DELIVERIES), vec![plain()]);
    for attempts in 0..1_100 {
        assert_eq!(tries(&world.offer(Head::Plain, 1)), [(1, attempts)]);
        world.wait(VISIBILITY);
    }
}

#[test]
fn a_message_is_settled_by_sequence_after_its_lease() {
    let mut world = World::new(counting(9), vec![plain(); 5]);
    let first = world.offer(Head::Plain, 4);
    assert_eq!(
        world.by_sequence(&first[0], Settlement::Ack),
        (true, vec![])
    );
    assert_eq!(
        world.by_sequence(&first[0], Settlement::Ack),
        (false, vec![])
    );
    world.wait(VISIBILITY);
    // One is with a consumer again, which hears that it has lost it; the next one is ready.
    assert_eq!(tries(&world.offer(Head::Plain, 1)), [(2, 1)]);
    assert_eq!(
        world.by_sequence(&first[1], Settlement::Ack),
        (true, vec![5])
    );
    assert_eq!(
        world.by_sequence(&first[2], Settlement::Ack),
        (true, vec![])
    );
    let by = Millis(5_000);
    assert!(world.by_sequence(&first[3], Settlement::Extend { by }).0);
    let never_delivered = Delivery {
        sequence: Sequence(5),
        number: DeliveryNumber(1),
        ..first[0].clone()
    };
    assert!(!world.by_sequence(&never_delivered, Settlement::Ack).0);
    assert_eq!(tries(&world.offer(Head::Plain, 9)), [(5, 0)]);
    world.wait(by);
    assert_eq!(tries(&world.offer(Head::Plain, 9)), [(4, 1), (5, 1)]);
}

#[test]
fn retention_drops_what_waits_and_follows_the_definition() {
    let kept = |retention| Definition {
        retention: Some(Millis(retention)),
        ..counting(9)
    };
    let mut world = World::new(kept(2_000), vec![plain(); 2]);
    world.wait(Millis(1_500));
    world.publish(vec![plain()]);
    world.offer(Head::Plain, 1);
    world.wait(Millis(499));
    assert_eq!(world.sequences(), [1, 2, 3]);
    world.wait(Millis(1));
    assert_eq!(world.sequences(), [1, 3], "the first is with a consumer");
    world.wait(Millis(500));
    world.wait(Millis(0));
    assert_eq!(world.sequences(), [3]);
    assert_eq!(world.queues.next_timer(), Some(ShardTime(3_501)));
    world.apply(QueueCommand::Set {
        queue: QueueId(1),
        revision: 2,
        definition: kept(9_000),
    });
    assert_eq!(world.queues.next_timer(), Some(ShardTime(10_501)));
    world.apply(QueueCommand::Remove { queue: QueueId(1) });
    assert_eq!(world.queues.next_timer(), None);
}

#[test]
fn purging_all_ends_leases_and_spares_later_messages() {
    let mut world = World::new(definition(), vec![plain(); 4]);
    world.offer(Head::Plain, 2);
    let (reply, effects) = world.apply(QueueCommand::PurgeAll {
        partition: HERE,
        below: Sequence(4),
    });
    let (count, more) = (3, false);
    assert_eq!(reply, QueueReply::Handled { count, more });
    assert_eq!(lapsed(&effects), [1, 2]);
    assert_eq!(world.sequences(), [4]);
}

#[test]
fn a_duplicate_names_the_first_message_of_its_id() {
    let with = |id| NewMessage {
        id: Some(MessageId::new(id).unwrap()),
        ..plain()
    };
    let mut world = World::new(definition(), vec![with("b"), with("a")]);
    let firsts = [2, 1].map(|sequence| Published::DuplicateOf(Sequence(sequence)));
    assert_eq!(
        world.publish(vec![with("a"), with("b")]),
        QueueReply::Published(firsts.to_vec())
    );
}

#[test]
fn each_extended_setting_survives_its_encoding() {
    let pair = |key: usize, bytes: usize| (key.to_string(), "x".repeat(bytes));
    assert!(Labels::new((0..=MAX_LABELS).map(|key| pair(key, 1))).is_err());
    assert!(Labels::new([pair(0, MAX_LABEL_BYTES)]).is_err());
    let labels = Labels::new((0..MAX_LABELS).map(|key| pair(key, 1))).unwrap();
    let (retention, max_deliveries) = (Some(Millis(1_000)), UNLIMITED_DELIVERIES);
    for definition in [
        counting(1),
        Definition {
            labels,
            ..definition()
        },
        Definition {
            retention,
            ..definition()
        },
        Definition {
            max_deliveries,
            ..definition()
        },
    ] {
        let set = QueueCommand::Set {
            queue: QueueId(1),
            revision: 1,
            definition,
        };
        let mut bytes = Vec::new();
        set.encode_into(&mut bytes);
        assert_eq!(QueueCommand::decode_from(&mut Reader::new(&bytes)), Ok(set));
    }
}

fn in_groups(groups: &str) -> Vec<NewMessage> {
    let messages = groups.chars().map(|group| NewMessage {
        key: Some(OrderingKey::new(&group.to_string()).unwrap()),
        ..plain()
    });
    messages.collect()
}

#[test]
fn a_batch_blocks_its_group_until_all_of_it_is_settled_or_lapsed() {
    let mut world = World::new(counting(9), in_groups("abaaab"));
    let batch = world.receive(SqsMode::Fifo, 3);
    assert_eq!(tries(&batch), [(1, 0), (3, 0), (4, 0)]);
    let previous: Vec<_> = batch.iter().map(|one| one.previous).collect();
    assert_eq!(previous, [None, Some(Sequence(1)), Some(Sequence(3))]);
    world.by_sequence(&batch[0], Settlement::Ack);
    world.by_sequence(&batch[1], Settlement::Extend { by: Millis(2_000) });
    world.wait(VISIBILITY);
    assert_eq!(tries(&world.receive(SqsMode::Fifo, 9)), [(2, 0), (6, 0)]);
    assert!(world.queues.is_idle(HERE, world.at));
    assert!(!world.queues.is_idle(HERE, world.at.plus(VISIBILITY)));
    world.wait(VISIBILITY);
    assert_eq!(
        tries(&world.receive(SqsMode::Fifo, 9)),
        [(3, 1), (4, 1), (5, 0), (2, 1), (6, 1)]
    );
}

#[test]
fn other_consumers_get_one_message_of_a_group() {
    let mut world = World::new(counting(9), in_groups("aa"));
    assert_eq!(tries(&world.receive(SqsMode::Standard, 9)), [(1, 0)]);
    world.wait(VISIBILITY);
    assert_eq!(tries(&world.offer(Head::Plain, 9)), [(1, 1)]);
}

#[test]
fn after_its_last_timeout_a_message_can_be_settled_until_the_next_receive() {
    let mut world = World::new(counting(1), vec![plain(); 3]);
    let all = world.receive(SqsMode::Standard, 3);
    world.wait(VISIBILITY);
    assert_eq!(world.counts(), [3, 0, 0, 0]);
    world.by_sequence(&all[0], Settlement::Ack);
    world.by_sequence(&all[1], Settlement::Extend { by: VISIBILITY });
    assert_eq!(world.receive(SqsMode::Standard, 9), []);
    assert_eq!(world.counts(), [0, 1, 0, 1]);
    world.wait(VISIBILITY);
    assert_eq!(world.offer(Head::Plain, 9), []);
    assert_eq!(
        world.inspect(true),
        [(2, 1, String::new()), (3, 1, String::new())]
    );
}

#[test]
fn the_first_receive_is_the_first_that_was_not_given_back() {
    for (definition, head) in [(counting(9), Head::Plain), (definition(), Head::Suspect)] {
        let mut world = World::new(definition, vec![plain()]);
        let unseen = world.receive(SqsMode::Standard, 1);
        world.by_sequence(&unseen[0], Settlement::GiveBack);
        world.wait(Millis(6));
        let first = world.receive(SqsMode::Standard, 1);
        world.wait(VISIBILITY);
        world.by_sequence(&first[0], Settlement::Extend { by: VISIBILITY });
        assert_eq!(world.counts(), [0, 1, 0, 0]);
        world.wait(VISIBILITY);
        assert_eq!(world.offer(head, 1)[0].first_received, Some(Timestamp(7)));
    }
}

#[test]
fn ids_are_forgotten_in_steps_except_those_of_leased_and_later_messages() {
    let with = |id: usize| NewMessage {
        id: Some(MessageId::new(&id.to_string()).unwrap()),
        ..plain()
    };
    let last = MAX_EXPIRED + 3;
    let mut world = World::new(definition(), (1..=3).map(with).collect());
    world.publish((4..=last).map(with).collect());
    world.offer(Head::Plain, 1);
    let below = Sequence(last as u64);
    for more in [true, false] {
        let (reply, _) = world.apply(QueueCommand::ForgetIds {
            partition: HERE,
            below,
        });
        assert_eq!(reply, QueueReply::Handled { count: 0, more });
    }
    assert_eq!(
        world.publish([1, 999, last].map(with).to_vec()),
        QueueReply::Published(vec![
            Published::DuplicateOf(Sequence(1)),
            Published::Stored(Sequence(below.0 + 1)),
            Published::DuplicateOf(below),
        ])
    );
}

fn of_group(group: &str, delay: u64) -> NewMessage {
    NewMessage {
        key: OrderingKey::new(group).ok(),
        delay: Millis(delay),
        ..plain()
    }
}

#[test]
fn a_delayed_message_holds_the_later_ones_of_its_key_only_if_its_command_says_so() {
    for (holds, first, second) in [
        (true, vec![1, 4], vec![2, 3]),
        (false, vec![1, 3, 4], vec![2]),
    ] {
        let mut world = World::new(counting(9), vec![of_group("g", 0)]);
        let publish = QueueCommand::Publish {
            partition: HERE,
            producer: None,
            messages: vec![of_group("g", 500), of_group("g", 0), of_group("h", 0)],
        };
        world.apply(match holds {
            true => QueueCommand::HoldingKeys(Box::new(publish)),
            false => publish,
        });
        for (expected, wait) in [(first, 0), (Vec::new(), 499), (second, 1)] {
            world.wait(Millis(wait));
            let got = world.receive(SqsMode::Fifo, 10);
            let mut sequences: Vec<_> = got.iter().map(|it| it.sequence.0).collect();
            sequences.sort_unstable();
            assert_eq!(sequences, expected);
            for delivery in &got {
                world.by_sequence(delivery, Settlement::Ack);
            }
        }
    }
}

#[test]
fn an_attempt_keeps_its_leases_until_they_end_or_change() {
    let leases = |world: &World, id| {
        let queue = HERE.queue;
        let QueueAnswer::Attempted(all) = world.queues.query(&QueueQuery::Attempt { queue, id })
        else {
            panic!("another answer");
        };
        all.iter()
            .map(|it| it.message.sequence.0)
            .collect::<Vec<_>>()
    };
    let mut world = World::new(counting(9), vec![of_group("g", 0); 3]);
    let (got, by) = (world.receive(SqsMode::Fifo, 10), Millis(5_000));
    let (reply, _) = world.apply(QueueCommand::ExtendForAttempt {
        partition: HERE,
        consumer: CONSUMER,
        numbers: (1..=4).map(DeliveryNumber).collect(),
        by,
        attempt: ReceiveAttempt {
            at: Timestamp(1),
            id: 7,
            messages: 4,
        },
    });
    assert_eq!(reply, QueueReply::Settled(vec![1, 1, 1, 0]));
    world.wait(VISIBILITY);
    assert_eq!(
        [6, 7, 8].map(|id| leases(&world, id)),
        [vec![], vec![1, 2, 3], vec![]]
    );
    world.by_sequence(&got[0], Settlement::Ack);
    world.by_sequence(&got[1], Settlement::Extend { by });
    assert_eq!(leases(&world, 7), [3]);
    world.wait(by);
    assert!(leases(&world, 7).is_empty());
}
