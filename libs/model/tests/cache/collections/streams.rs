//! Streams against a naive model, what they cost in the log and on a full node, and their formats.

use std::collections::BTreeMap;

use lockstep_model::{
    cache::{
        collection::{
            Collection, Edit, Edits,
            stream::{ALL_IDS, Counters, StreamEdit, StreamId, encode_fields},
        },
        id::Kind,
        view::{Need, View, WriteError},
    },
    codec::{decode_versioned, encode_versioned},
};
use proptest::prelude::*;

use super::{
    naive::Random,
    shard::{NAMES, Shard, key},
    storage::{export, restore},
};
use crate::seed;

const GROUP: &[u8] = b"g";
const CONSUMER: &[u8] = b"c";

#[derive(Clone, Debug, Default, PartialEq)]
struct NaiveGroup {
    position: (StreamId, Option<u64>),
    /// When each was seen, and active.
    consumers: BTreeMap<Vec<u8>, (u64, Option<u64>)>,
    /// The consumer, the time and the deliveries.
    pending: BTreeMap<StreamId, (Vec<u8>, u64, u64)>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Naive {
    counters: Counters,
    entries: BTreeMap<StreamId, Vec<u8>>,
    groups: BTreeMap<Vec<u8>, NaiveGroup>,
}

impl Naive {
    /// Also checks that each consumer lists exactly its pending entries.
    fn of(collection: &Collection) -> Self {
        let (stream, mut groups) = (collection.stream(), BTreeMap::new());
        for group in stream.groups() {
            let mut naive = NaiveGroup {
                position: (group.last_id, group.entries_read),
                ..NaiveGroup::default()
            };
            for it in group.pending(ALL_IDS) {
                let owner = group.owner(it).to_vec();
                naive.pending.insert(it.id, (owner, it.time, it.deliveries));
            }
            for consumer in group.consumers() {
                let owned = naive.pending.iter().filter(|it| it.1.0 == consumer.name);
                assert!(
                    group
                        .pending_with(consumer, ALL_IDS)
                        .eq(owned.map(|it| *it.0))
                );
                naive
                    .consumers
                    .insert(consumer.name.to_vec(), (consumer.seen, consumer.active));
            }
            groups.insert(group.name.to_vec(), naive);
        }
        let entries = stream
            .entries(ALL_IDS)
            .map(|it| (it.id, it.fields.to_vec()));
        Self {
            counters: stream.counters(),
            entries: entries.collect(),
            groups,
        }
    }

    fn group_with(&mut self, group: &[u8], consumer: &[u8]) -> Option<&mut NaiveGroup> {
        let group = self.groups.get_mut(group)?;
        group.consumers.contains_key(consumer).then_some(group)
    }

    /// None if it has no effect.
    fn apply(&mut self, edit: StreamEdit<'_>) -> Option<()> {
        match edit {
            StreamEdit::Add { id, fields } => {
                self.counters.last_id = Some(id).filter(|id| *id > self.counters.last_id)?;
                self.counters.entries_added += 1;
                self.entries.insert(id, fields.to_vec());
            }
            StreamEdit::Delete { id } => {
                self.entries.remove(&id)?;
                self.counters.max_deleted_id = self.counters.max_deleted_id.max(id);
            }
            StreamEdit::Trim { kept, count } => {
                let ids: Vec<_> = self
                    .entries
                    .keys()
                    .skip(kept)
                    .take(count)
                    .copied()
                    .collect();
                ids.first()?;
                self.entries.retain(|id, _| !ids.contains(id));
            }
            StreamEdit::SetCounters(counters) => {
                let is_above_all = self.entries.keys().all(|id| *id <= counters.last_id);
                self.counters = is_above_all.then_some(counters)?;
            }
            StreamEdit::SetGroup {
                group,
                last_id,
                entries_read,
            } => self.groups.entry(group.to_vec()).or_default().position = (last_id, entries_read),
            StreamEdit::RemoveGroup { group } => {
                self.groups.remove(group)?;
            }
            StreamEdit::SetConsumer {
                group,
                consumer,
                seen,
                active,
            } => {
                let consumers = &mut self.groups.get_mut(group)?.consumers;
                consumers.insert(consumer.to_vec(), (seen, active));
            }
            StreamEdit::RemoveConsumer { group, consumer } => {
                let group = self.group_with(group, consumer)?;
                group.consumers.remove(consumer);
                group.pending.retain(|_, it| it.0 != consumer);
            }
            StreamEdit::Deliver {
                group,
                consumer,
                after,
                count,
                time,
            } => {
                let ids = self.entries.keys().filter(|id| **id > after).take(count);
                let new: Vec<_> = ids.map(|id| (*id, (consumer.to_vec(), time, 1))).collect();
                new.first()?;
                self.group_with(group, consumer)?.pending.extend(new);
            }
            StreamEdit::Claim {
                group,
                consumer,
                id,
                time,
                deliveries,
            } => {
                let pending = &mut self.group_with(group, consumer)?.pending;
                pending.insert(id, (consumer.to_vec(), time, deliveries));
            }
            StreamEdit::Acknowledge { group, id } => {
                self.groups.get_mut(group)?.pending.remove(&id)?;
            }
        }
        Some(())
    }
}

/// Its ids cross the lengths of a number's encoding, and some of its names are prefixes of others.
fn random_edit<'a>(random: &mut Random, of: &Naive, fields: &'a [u8]) -> StreamEdit<'a> {
    const MEMBERS: [&[u8]; 4] = [b"", b"\x00", b"a", b"ab"];
    let (group, consumer) = (MEMBERS[random.below(3)], MEMBERS[random.below(4)]);
    let (last, time) = (of.counters.last_id, random.below(70_000) as u64);
    let known = of.entries.keys().nth(random.below(of.entries.len() + 1));
    let id = known.copied().unwrap_or(last);
    let bound = [3, 3, 200][random.below(3)];
    let count = random.below(bound);
    match random.below(200) {
        0 => StreamEdit::RemoveGroup { group },
        1 => StreamEdit::Trim {
            kept: random.below(bound),
            count,
        },
        2..5 => StreamEdit::RemoveConsumer { group, consumer },
        5..7 => StreamEdit::SetCounters(Counters {
            last_id: id,
            max_deleted_id: last,
            entries_added: time,
        }),
        7..12 => StreamEdit::SetGroup {
            group,
            last_id: id,
            entries_read: time.checked_sub(9_000),
        },
        12..30 => StreamEdit::SetConsumer {
            group,
            consumer,
            seen: time,
            active: [None, Some(0), Some(time), Some(time / 2)][random.below(4)],
        },
        30..45 => StreamEdit::Deliver {
            group,
            consumer,
            after: id,
            count,
            time,
        },
        45..60 => StreamEdit::Claim {
            group,
            consumer,
            id,
            time,
            deliveries: count as u64,
        },
        60..80 => StreamEdit::Acknowledge { group, id },
        80..95 => StreamEdit::Delete { id },
        _ => {
            let sequence = [0, 255, 256, u64::MAX][random.below(4)];
            let id = StreamId::new(last.ms + count as u64, sequence);
            StreamEdit::Add { id, fields }
        }
    }
}

fn view(shard: &Shard) -> View {
    shard.view(&NAMES.map(key))
}

fn edit(view: &mut View, edit: StreamEdit<'_>) -> Result<usize, WriteError> {
    view.edit(b"a", Kind::Stream, Edit::Stream(edit))
}

fn held(shard: &Shard, name: &[u8]) -> Collection {
    view(shard).collection(name, Kind::Stream).unwrap()
}

#[test]
fn random_edits_reach_replicas_snapshots_and_backups() {
    seed::check(12, &any::<u64>().no_shrink(), |seed| {
        let (mut random, mut shard, mut naive) = (Random(seed), Shard::new(), Naive::default());
        for _ in 0..30 {
            let mut program = view(&shard);
            for _ in 0..random.below(80) {
                let fields = encode_fields(&[b"name".to_vec(), random.name(30)]);
                let change = random_edit(&mut random, &naive, &fields);
                let expected = usize::from(naive.apply(change).is_some());
                prop_assert_eq!(edit(&mut program, change), Ok(expected), "{:?}", change);
            }
            shard.commit_twice(program);
            prop_assert_eq!(&Naive::of(&held(&shard, b"a")), &naive);
        }
        let stream = held(&shard, b"a");
        let reread = decode_versioned::<Collection>(&encode_versioned(&stream));
        prop_assert_eq!(reread, Ok(stream.clone()));
        prop_assert_eq!(held(&restore(&export(&mut shard)), b"a"), stream);
        Ok(())
    });
}

const fn add(ms: u64) -> StreamEdit<'static> {
    let (id, fields) = (StreamId::new(ms, 0), b"\x01\x01f\x01\x01v");
    StreamEdit::Add { id, fields }
}

const CREATE_GROUP: StreamEdit<'static> = StreamEdit::SetGroup {
    group: GROUP,
    last_id: StreamId::MIN,
    entries_read: None,
};

const SEE_CONSUMER: StreamEdit<'static> = StreamEdit::SetConsumer {
    group: GROUP,
    consumer: CONSUMER,
    seen: 7,
    active: Some(7),
};

const fn trim(kept: usize, count: usize) -> StreamEdit<'static> {
    StreamEdit::Trim { kept, count }
}

const fn deliver(count: usize) -> StreamEdit<'static> {
    StreamEdit::Deliver {
        group: GROUP,
        consumer: CONSUMER,
        after: StreamId::MIN,
        count,
        time: 7,
    }
}

/// Returns their bytes in the log.
fn commit(shard: &mut Shard, edits: impl IntoIterator<Item = StreamEdit<'static>>) -> usize {
    let mut program = view(shard);
    for change in edits {
        assert_eq!(edit(&mut program, change), Ok(1), "{change:?}");
    }
    shard.commit(program)
}

#[test]
fn an_edit_logs_few_bytes_whatever_it_touches_and_an_empty_stream_stays() {
    let shard = &mut Shard::new();
    commit(shard, (1..=10_000).map(add).chain([CREATE_GROUP]));
    let (group, consumer) = (GROUP, CONSUMER);
    for (change, garbage) in [
        (add(10_001), 0),
        (SEE_CONSUMER, 0),
        (deliver(9_000), 0),
        (StreamEdit::RemoveConsumer { group, consumer }, 0),
        (StreamEdit::RemoveGroup { group }, 1),
        (trim(0, usize::MAX), 1),
    ] {
        assert!(commit(shard, [change]) < 120, "{change:?}");
        assert_eq!(shard.machine.take_garbage().len(), garbage, "{change:?}");
    }
    let size = shard.memory().get(&key(b"a")).collection.unwrap();
    assert_eq!((size.len, size.bytes), (0, 228));
    let mut program = view(shard);
    assert_eq!(edit(&mut program, add(10_001)), Ok(0));
    assert_eq!(edit(&mut program, add(10_002)), Ok(1));
}

#[test]
fn a_generated_id_is_greater_whatever_the_clock_says() {
    let id = StreamId::new;
    for (last, clock, next) in [
        (id(0, 0), 0, Some(id(0, 1))),
        (id(5, 3), 9, Some(id(9, 0))),
        (id(5, 3), 5, Some(id(5, 4))),
        (id(5, 3), 1, Some(id(5, 4))),
        (id(5, u64::MAX), 1, Some(id(6, 0))),
        (StreamId::MAX, 1, None),
    ] {
        assert_eq!(last.generate_next(clock), next);
    }
}

#[test]
fn consumers_need_no_room_but_producers_do() {
    let shard = &mut Shard::new();
    commit(shard, (1..=100).map(add).chain([CREATE_GROUP]));
    let mut program = view(shard);
    for change in [SEE_CONSUMER, deliver(50)] {
        assert_eq!(program.record_delivery(b"a", change), Ok(1));
    }
    assert!(matches!(program.memory_need(), Need::Reserve(1..)));
    assert_eq!((program.growth(), program.needs_room()), (0, false));
    shard.commit(program);

    let (group, id) = (GROUP, StreamId::new(9, 0));
    for (change, grows) in [
        (StreamEdit::Acknowledge { group, id }, false),
        (StreamEdit::Delete { id }, false),
        (trim(0, 1), false),
        (add(101), true),
    ] {
        let mut program = view(shard);
        assert_eq!(edit(&mut program, change), Ok(1));
        let need = program.memory_need();
        let found = (matches!(need, Need::Room(1..)), need == Need::Nothing);
        assert_eq!(found, (grows, !grows), "{change:?}");
        assert_eq!(program.growth() > 0, grows, "{change:?}");
    }
}

#[test]
fn the_formats_of_streams_are_pinned_and_damage_is_refused() {
    let (group, consumer, id) = (GROUP, CONSUMER, StreamId::new(1, 0));
    let claim = StreamEdit::Claim {
        group,
        consumer,
        id,
        time: 7,
        deliveries: 2,
    };
    let all = [
        StreamEdit::Delete { id },
        trim(0, 1),
        StreamEdit::RemoveGroup { group },
        StreamEdit::RemoveConsumer { group, consumer },
        StreamEdit::Acknowledge { group, id },
        StreamEdit::SetCounters(Counters::default()),
        add(1),
        CREATE_GROUP,
        SEE_CONSUMER,
        deliver(1),
        claim,
    ];
    let (mut edits, mut stream) = (Edits::default(), Collection::new(Kind::Stream));
    for change in all.map(Edit::Stream) {
        edits.push(change);
        stream.apply(change);
    }
    assert!(edits.iter().eq(all.map(Edit::Stream)));
    let pinned = "06401901001a011d01671f0167016322016701001b0000000000180100060101660101761c01670000001e0167016307200167016300000107210167016301000702";
    assert_eq!(hex::encode(encode_versioned(&edits)), pinned);
    let pinned = "061501070100090101000000010101020301016706010100000000060102010100630401020107080102010101010102016309010201010102010100060102010701020b01020101010301020101000005010301010006010166010176";
    assert_eq!(hex::encode(encode_versioned(&stream)), pinned);
    let entry = stream.stream().entry(id).unwrap();
    assert!(entry.parts().eq([&b"f"[..], &b"v"[..]]));
    // Without records, with a lookup by hash, and with records that repeat or descend.
    for damaged in [
        "06150100",
        "06150001010000",
        "06150102010000010000",
        "06150102010100010000",
    ] {
        let decoded = decode_versioned::<Collection>(&hex::decode(damaged).unwrap());
        assert!(decoded.is_err(), "{damaged}");
    }
}

#[test]
fn the_formats_of_a_trim_that_keeps_entries_and_of_an_inactive_consumer_are_pinned() {
    let see = |consumer, active| StreamEdit::SetConsumer {
        group: GROUP,
        consumer,
        seen: 7,
        active,
    };
    let new = [trim(1, 2), see(b"c", None), see(b"d", Some(5))].map(Edit::Stream);
    let (mut edits, mut stream) = (Edits::default(), Collection::new(Kind::Stream));
    stream.apply(Edit::Stream(CREATE_GROUP));
    for change in new {
        edits.push(change);
        stream.apply(change);
    }
    assert!(edits.iter().eq(new));
    let pinned = "0612240102230167016307002301670164070105";
    assert_eq!(hex::encode(encode_versioned(&edits)), pinned);
    let pinned = "061501060100070000000000010303010167060101000000000601020101006306010201070101060102010100640a0103010701010101010508010201010101010201630801020101010101030164";
    assert_eq!(hex::encode(encode_versioned(&stream)), pinned);
}
