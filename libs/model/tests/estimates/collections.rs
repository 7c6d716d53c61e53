//! Hashes, sets, sorted sets, lists, streams, and the patches of strings.

use std::ops::Range;

use lockstep_model::{
    CacheCommand, Millis,
    cache::{
        collection::{
            Edit, Edits,
            stream::{StreamEdit, StreamId},
        },
        id::Kind,
        store::{
            Definition,
            command::ValueWrite,
            commit::{CollectionWrite, Commit, Origin},
        },
    },
};

use crate::{
    keys::{NAMESPACE, key, step},
    table::{Table, USUAL},
    world::{World, body, scattered, text},
};

const WALL: u64 = 1_800_000_000_000;
const GROUP: &[u8] = b"workers";

/// So many keys have so many members of so many bytes.
#[derive(Clone, Copy)]
struct Size {
    keys: u64,
    members: u64,
    bytes: usize,
}

const fn size(keys: u64, members: u64, bytes: usize) -> Size {
    Size {
        keys,
        members,
        bytes,
    }
}

/// Packed; one leaf; without an index; with one; and a few members, or one, in each leaf.
const SIZES: [Size; 7] = [
    size(1_000, 4, 16),
    size(200, 40, 16),
    size(20, 400, 16),
    size(1, 10_000, 16),
    size(1, 4_000, 200),
    size(1, 1_000, 1_500),
    size(20, 4, 20_000),
];

impl Size {
    fn name(self, shape: &str) -> String {
        let Self {
            keys,
            members,
            bytes,
        } = self;
        format!("{shape}, {keys} with {members} of {bytes}")
    }

    /// Gives each key the edits that `push` makes for some members.
    fn edit(
        self,
        world: &mut World,
        (kind, origin): (Kind, Origin),
        members: Range<u64>,
        push: impl Fn(&mut Edits, u64, &[u8]),
    ) {
        let mut edits = Edits::default();
        for nth in members {
            push(&mut edits, nth, text(scattered(nth), self.bytes).as_bytes());
        }
        for key in (0..self.keys).map(|nth| key(scattered(nth), 16)) {
            let write = CollectionWrite {
                step: 0,
                origin,
                edits: edits.clone(),
                result: None,
            };
            let transaction = step(world, key, ValueWrite::Keep, kind);
            world.apply(CacheCommand::Commit(Box::new(Commit {
                transaction,
                collections: vec![write],
                ..Commit::default()
            })));
        }
    }

    fn fill(self, world: &mut World, kind: Kind) {
        world.define(NAMESPACE, Definition::default());
        self.edit(world, own(kind), 0..self.members, |edits, nth, name| {
            let (field, value) = name.split_at(name.len() - 8);
            edits.push(match kind {
                Kind::Hash => Edit::Put {
                    name: value,
                    value: field,
                },
                Kind::Set => Edit::Add { name },
                Kind::SortedSet => {
                    let score = f64::from(u32::try_from(scattered(!nth) >> 32).unwrap());
                    Edit::Score { name, score }
                }
                Kind::List | Kind::Bytes => {
                    let rank = usize::try_from(nth).unwrap();
                    Edit::Insert { rank, name }
                }
                Kind::Stream => Edit::Stream(StreamEdit::Add {
                    id: entry(nth),
                    fields: name,
                }),
            });
        });
    }

    fn remove_half(self, world: &mut World, kind: Kind) {
        self.edit(world, own(kind), 0..self.members / 2, |edits, nth, name| {
            edits.push(match kind {
                Kind::Hash => Edit::Remove { name: field(name) },
                Kind::Set | Kind::SortedSet => Edit::Remove { name },
                Kind::List | Kind::Bytes => {
                    let start = usize::try_from(nth).unwrap();
                    let end = start + 1;
                    Edit::RemoveRange { start, end }
                }
                Kind::Stream => Edit::Stream(StreamEdit::Delete { id: entry(2 * nth) }),
            });
        });
    }
}

const fn own(kind: Kind) -> (Kind, Origin) {
    (kind, Origin::Key(0))
}

const fn entry(nth: u64) -> StreamId {
    StreamId::new(WALL + nth, 0)
}

/// The name of a hash's field.
fn field(member: &[u8]) -> &[u8] {
    &member[member.len() - 8..]
}

fn check_kind(shape: &str, kind: Kind) {
    let mut table = Table::new();
    for size in SIZES {
        table.check(&size.name(shape), USUAL, |world| size.fill(world, kind));
        table.check(&(size.name(shape) + ", half removed"), USUAL, |world| {
            size.fill(world, kind);
            size.remove_half(world, kind);
        });
    }
    table.finish();
}

#[test]
fn hashes() {
    check_kind("hashes", Kind::Hash);
}

#[test]
fn sets() {
    check_kind("sets", Kind::Set);
}

#[test]
fn sorted_sets() {
    check_kind("sorted sets", Kind::SortedSet);
}

#[test]
fn lists() {
    check_kind("lists", Kind::List);
}

#[test]
fn streams() {
    check_kind("streams", Kind::Stream);
}

#[test]
fn ttls_of_fields() {
    let mut table = Table::new();
    for size in [size(1_000, 4, 16), size(20, 400, 16), size(1, 10_000, 16)] {
        table.check(&size.name("fields with TTLs"), USUAL, |world| {
            size.fill(world, Kind::Hash);
            let (now, all) = (world.now, 0..size.members);
            size.edit(world, own(Kind::Hash), all, |edits, nth, name| {
                let (name, at) = (field(name), Some(now.plus(Millis(3_600_000 + nth))));
                edits.push(Edit::Expire { name, at });
            });
        });
    }
    table.finish();
}

#[test]
fn consumer_groups() {
    let mut table = Table::new();
    for (size, consumers) in [(size(500, 4, 16), 2), (size(1, 5_000, 16), 500)] {
        table.check(&size.name("pending entries"), USUAL, |world| {
            size.fill(world, Kind::Stream);
            size.edit(
                world,
                own(Kind::Stream),
                0..size.members,
                |edits, nth, _| {
                    let consumer = text(nth % consumers, 16);
                    let (group, consumer) = (GROUP, consumer.as_bytes());
                    edits.push(Edit::Stream(StreamEdit::SetGroup {
                        group,
                        last_id: entry(nth),
                        entries_read: Some(nth),
                    }));
                    edits.push(Edit::Stream(StreamEdit::SetConsumer {
                        group,
                        consumer,
                        seen: WALL,
                        active: Some(WALL),
                    }));
                    edits.push(Edit::Stream(StreamEdit::Claim {
                        group,
                        consumer,
                        id: entry(nth),
                        time: WALL,
                        deliveries: 1,
                    }));
                },
            );
        });
    }
    table.finish();
}

#[test]
fn patches() {
    let mut table = Table::new();
    for size in [size(1_000, 2, 8), size(4, 2_000, 8), size(100, 4, 2_000)] {
        table.check(&size.name("patches"), USUAL, |world| {
            world.define(NAMESPACE, Definition::default());
            for key in (0..size.keys).map(|nth| key(scattered(nth), 16)) {
                let step = step(world, key, ValueWrite::Put(body(1 << 20)), Kind::Bytes);
                world.apply(CacheCommand::Transact(step));
            }
            let patching = (Kind::Bytes, Origin::Patch);
            size.edit(world, patching, 0..size.members, |edits, nth, name| {
                let rank = usize::try_from(scattered(nth) % 1_000_000).unwrap();
                edits.push(Edit::Replace { rank, name });
            });
        });
    }
    table.finish();
}
