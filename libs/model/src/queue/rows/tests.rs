use std::collections::BTreeMap;

use proptest::{collection::vec, prelude::*};

use super::*;
use crate::queue::{id::PartitionNumber, seed};

const KINDS: u8 = 8;

fn at(partition: u32, sequence: u64) -> MessageAt {
    let (queue, number) = (QueueId(1), PartitionNumber(partition));
    (PartitionId { queue, number }, Sequence(sequence))
}

/// The kinds from 5 on are boxed.
fn row(kind: u8) -> Row {
    let (number, to, reason) = (MoveNumber(u64::MAX), QueueId(9), DeathReason::Rejected);
    let moving = |cause| Standing::Moving { number, to, cause };
    let dead = |attempts| moving(MoveCause::Dead { reason, attempts });
    Row {
        body: BodyRef::default(),
        key: None,
        priority: MessagePriority::new(2).unwrap(),
        since: ShardTime(4),
        attempts: 3,
        expires: (kind == 7).then_some(ShardTime(8)),
        origin: None,
        standing: match kind {
            0 => Standing::Delayed(ShardTime(5)),
            1 => Standing::Retrying(ShardTime(6)),
            2 => Standing::Dead(reason),
            3 => dead(3),
            5 => dead(2),
            6 => moving(MoveCause::Redrive),
            _ => Standing::Ready,
        },
    }
}

fn encoded(value: &impl Encode) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode_into(&mut bytes);
    bytes
}

#[test]
fn rows_are_a_map_with_its_encoding_and_frozen_copies_stay() {
    let sequence = prop_oneof![250..262_u64, 500..520_u64, Just(0_u64), Just(u64::MAX)];
    let steps = vec((0..2_u32, sequence, 0..KINDS + 4), 1..200);
    seed::check(100, &steps, |steps| {
        let (mut rows, mut map) = (Rows::default(), BTreeMap::new());
        let mut frozen = None;
        for (nth, (partition, sequence, kind)) in steps.into_iter().enumerate() {
            let key = at(partition, sequence);
            if kind < KINDS {
                rows.insert(key, row(kind));
                map.insert(key, row(kind));
            } else {
                prop_assert_eq!(rows.remove(&key), map.remove(&key));
            }
            prop_assert_eq!(rows.get(&key).map(Cow::into_owned), map.get(&key).cloned());
            let later = map.range(key..=at(partition, u64::MAX));
            prop_assert!(rows.keys_from(key).eq(later.map(|(key, _)| *key)));
            if nth == 50 {
                frozen = Some((rows.freeze(), encoded(&map)));
            }
        }
        let bytes = encoded(&map);
        prop_assert!(encoded(&rows) == bytes);
        let restored = Rows::decode_from(&mut Reader::new(&bytes)).unwrap();
        prop_assert_eq!(encoded(&restored), bytes);
        prop_assert!(frozen.is_none_or(|(rows, bytes)| encoded(&rows) == bytes));
        Ok(())
    });
}

#[test]
fn rows_out_of_order_are_refused() {
    for first in [1, 2] {
        let bytes = encoded(&vec![(at(0, first), row(0)), (at(0, 1), row(0))]);
        let decoded = Rows::decode_from(&mut Reader::new(&bytes));
        assert!(matches!(decoded, Err(DecodeError::NotAscending)));
    }
}

#[test]
fn a_row_of_a_backlog_takes_about_fifty_bytes() {
    for (kind, step) in [(0, 1), (1, 2), (2, 3), (3, 10), (4, 1)] {
        let mut rows = Rows::default();
        for sequence in (0..100 * SPAN as u64).step_by(step) {
            rows.insert(at(0, sequence), row(kind));
        }
        let mut all = rows.chunks.values().flatten();
        assert!(all.all(|row| matches!(row, PackedRow::Inline { .. })));
        let slots: usize = rows.chunks.values().map(Vec::capacity).sum();
        let bytes = slots * size_of::<PackedRow>() / rows.len();
        assert!(bytes <= if step == 1 { 48 } else { 62 }, "{bytes}");
    }
}

#[test]
fn a_removal_during_a_snapshot_copies_few_rows_and_none_that_is_boxed() {
    let mut rows = Rows::default();
    for sequence in 0..1_000 {
        rows.insert(at(0, sequence), row(7));
    }
    let _frozen = rows.freeze();
    rows.remove(&at(0, 500));
    let is_in_two_chunks =
        |it: &&PackedRow| matches!(it, PackedRow::Boxed { row, .. } if Arc::strong_count(row) == 2);
    let shared = rows.chunks.values().flatten().filter(is_in_two_chunks);
    assert_eq!(shared.count(), 31);
}
