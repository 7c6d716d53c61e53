//! Writes to parts of a string, against a plain vector: through views, the log and snapshots.

use lockstep_model::{
    CacheAnswer, CacheQuery, Command, Machine,
    cache::{
        id::{CacheValue, Kind},
        operation::Ttl,
        store::commit::Commit,
        view::View,
    },
    codec::{decode_versioned, encode_versioned},
};
use proptest::{collection::vec, prelude::*};

use super::shard::{NAMES, NAMESPACE, Shard, key};
use crate::seed;

const BASE_BYTES: usize = 16_000;

/// A shard in which `a` holds a string.
fn shard_with(value: &[u8]) -> Shard {
    let mut shard = Shard::new();
    shard.run(|view| view.put(b"a", Kind::Bytes, value, Ttl::Never).unwrap());
    shard
}

fn view_with_room(shard: &Shard, room: u64) -> View {
    let mut view = shard.view(&NAMES.map(key));
    view.allow_patches(room);
    view
}

#[test]
fn patched_strings_read_as_if_they_were_rewritten() {
    // Close together, so that they overlap, and around the end, so that they leave gaps.
    let offset = prop_oneof![
        0..60_usize,
        BASE_BYTES - 30..BASE_BYTES + 300,
        0..BASE_BYTES
    ];
    let write = (
        offset,
        vec(any::<u8>(), 0..40),
        proptest::bool::weighted(0.2),
    );
    seed::check(100, &vec(vec(write, 1..12), 1..30), |transactions| {
        let (mut base, mut expected) = (vec![1_u8; BASE_BYTES], vec![1_u8; BASE_BYTES]);
        let (mut shard, a) = (shard_with(&base), key(b"a"));
        for writes in transactions {
            let mut view = view_with_room(&shard, u64::MAX);
            view.load(&a, CacheValue::new(&base).unwrap());
            for (offset, bytes, is_undone) in writes {
                let savepoint = is_undone.then(|| view.savepoint());
                let length = view.write_range(b"a", offset, &bytes).unwrap();
                let end = offset + bytes.len();
                prop_assert_eq!(length, expected.len().max(end));
                if let Some(savepoint) = savepoint {
                    view.rollback(savepoint);
                } else {
                    expected.resize(length, 0);
                    expected[offset..end].copy_from_slice(&bytes);
                }
                let around = offset.saturating_sub(9).min(expected.len())..end + 9;
                let wanted = &expected[around.start..around.end.min(expected.len())];
                prop_assert_eq!(view.read_range(b"a", around).unwrap(), wanted.to_vec());
                let whole = view.get(b"a").unwrap().value.unwrap();
                prop_assert!(whole.as_bytes() == expected.as_slice());
            }
            let body = shard.memory().get(&a).body;
            shard.commit(view);
            if shard.memory().get(&a).body != body {
                base.clone_from(&expected);
            }
            let patches = shard.memory().patches(&a).unwrap_or_default();
            prop_assert!(patches.apply(&base) == expected);
            prop_assert!(patches.bytes() <= base.len() as u64 / 8);
            prop_assert_eq!(shard.used(), 1 + expected.len() as u64);

            let counted = |shard: &Shard| {
                (
                    shard.memory().patch_bytes(),
                    shard.memory().memory_of(NAMESPACE),
                )
            };
            let (snapshot, before) = (shard.machine.snapshot(), counted(&shard));
            shard.machine = Machine::restore(&snapshot).unwrap();
            prop_assert!(shard.machine.snapshot() == snapshot);
            prop_assert_eq!(counted(&shard), before);
        }
        Ok(())
    });
}

#[test]
fn a_small_write_logs_few_bytes_and_reads_nothing() {
    let mut shard = shard_with(&vec![0; 1 << 20]);
    let mut view = view_with_room(&shard, u64::MAX);
    assert_eq!(view.write_range(b"a", 1 << 20, b"tail"), Ok((1 << 20) + 4));
    assert!(!view.lacks_values());
    let (finished, mut commit) = (view.finish(|_| 0), Commit::default());
    assert!(finished.values.is_empty());
    (commit.transaction, commit.collections) = (finished.transaction, finished.collections);
    let command = Command::from(commit.into_command());
    assert!(shard.apply(command) < 100);

    let answer = shard
        .memory()
        .query(&CacheQuery::GetPatched { key: key(b"a") });
    assert_eq!(
        decode_versioned(&encode_versioned(&answer)),
        Ok(answer.clone())
    );
    let CacheAnswer::Patched(row, Some(patches)) = answer else {
        panic!("no patches")
    };
    assert_eq!(row.value_bytes(), (1 << 20) + 4);
    assert_eq!(shard.memory().patch_bytes(), patches.bytes());
    assert_eq!(shard.machine.point().patches(&key(b"a")), Some(patches));
    shard.run(|view| view.delete(b"a").unwrap());
    assert_eq!(shard.memory().patch_bytes(), 0);
}

#[test]
fn a_string_is_put_whole_if_it_is_short_or_grows_much_or_there_is_no_room() {
    for (length, offset, room) in [
        (4_000, 0, u64::MAX),
        (BASE_BYTES, 2 * BASE_BYTES, u64::MAX),
        (BASE_BYTES, 0, 100),
        (BASE_BYTES, 0, 0),
    ] {
        let base = vec![1; length];
        let mut view = view_with_room(&shard_with(&base), room);
        view.load(&key(b"a"), CacheValue::new(&base).unwrap());
        let length = view.write_range(b"a", offset, b"x").unwrap();
        let finished = view.finish(|_| 0);
        let lengths: Vec<_> = finished
            .values
            .iter()
            .map(|it| it.as_bytes().len())
            .collect();
        assert_eq!((lengths, finished.collections.len()), (vec![length], 0));
    }
}

#[test]
fn a_write_in_place_is_listed_as_a_change() {
    let mut view = view_with_room(&Shard::new(), 0);
    view.record_changes();
    view.put(b"a", Kind::Bytes, b"old", Ttl::Never).unwrap();
    let mark = view.mark_changes();
    view.write_range(b"a", 0, b"new").unwrap();
    assert_eq!(view.changes_since(mark).len(), 1);
    assert_eq!(view.read_range(b"a", 0..9).unwrap(), b"new");
}
