//! What queues can do for clients of Amazon SQS. Every step goes through a snapshot.

use lockstep_model::{
    ClusterVersion,
    queue::{
        Labels,
        command::MessageVerdict,
        definition::UNLIMITED_DELIVERIES,
        id::{DeliveryNumber, MessageId},
        labels::{MAX_LABEL_BYTES, MAX_LABELS},
    },
};

use super::*;

fn counting(max_deliveries: u32) -> Definition {
    Definition {
        count_timeouts: true,
        max_deliveries,
        ..definition()
    }
}

impl World {
    /// Whether it was settled, and the deliveries whose consumers were told that they are over.
    fn by_sequence(&mut self, delivery: &Delivery, settlement: Settlement) -> (bool, Vec<u64>) {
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

    fn sequences(&self) -> Vec<u64> {
        self.inspect(false).iter().map(|seen| seen.0).collect()
    }
}

fn lapsed(effects: &[QueueEffect]) -> Vec<u64> {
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
fn each_new_setting_needs_version_3_and_survives_its_encoding() {
    let pair = |key: usize, bytes: usize| (key.to_string(), "x".repeat(bytes));
    assert!(Labels::new((0..=MAX_LABELS).map(|key| pair(key, 1))).is_err());
    assert!(Labels::new([pair(0, MAX_LABEL_BYTES)]).is_err());
    let labels = Labels::new((0..MAX_LABELS).map(|key| pair(key, 1))).unwrap();
    let (retention, max_deliveries) = (Some(Millis(1_000)), UNLIMITED_DELIVERIES);
    assert_eq!(definition().min_cluster_version(), ClusterVersion::V2);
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
        assert_eq!(set.min_cluster_version(), ClusterVersion::V3);
        let mut bytes = Vec::new();
        set.encode_into(&mut bytes);
        assert_eq!(QueueCommand::decode_from(&mut Reader::new(&bytes)), Ok(set));
    }
}
