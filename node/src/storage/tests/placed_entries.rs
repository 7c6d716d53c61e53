//! Entries stay in the journal: written once, found again, and their space given back.

use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
};

use lockstep_model::ShardId;
use openraft::storage::RaftLogStorage as _;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use super::{SHARD, all, append, batch, id, reopen::killed, space::until};
use crate::{
    raft::types::Entry,
    storage::{
        Storage,
        commit::writer::Relocated,
        database::family::Family,
        log::{log_entry, place_record},
    },
};

const QUIET: ShardId = ShardId(4);
/// So many entries fill five segments.
const ENTRIES: u64 = 320;

/// With segments of 4 MiB.
fn open(dir: &Path) -> Storage {
    Storage::open_with(dir, Some(16 << 20), None).unwrap()
}

/// Of 64 KiB each, which do not compress.
fn large(term: u64, indexes: Range<u64>) -> Vec<Entry> {
    let entries = indexes.map(|index| {
        let mut bytes = vec![0; 64 << 10];
        StdRng::seed_from_u64(term << 32 | index).fill_bytes(&mut bytes);
        batch(term, index, &bytes)
    });
    entries.collect()
}

/// Of 200 bytes each, which do not compress.
fn small(indexes: Range<u64>) -> Vec<Entry> {
    let entries = indexes.map(|index| {
        let mut bytes = [0; 200];
        StdRng::seed_from_u64(index).fill_bytes(&mut bytes);
        batch(1, index, &bytes)
    });
    entries.collect()
}

fn kept(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir.join("journal"))
        .unwrap()
        .map(|file| file.unwrap().path());
    paths
        .filter(|path| path.extension().is_some_and(|end| end == "kept"))
        .collect()
}

/// A busy shard, and a quiet one with an entry in every segment.
async fn filled(dir: &Path) -> Storage {
    let storage = open(dir);
    let mut busy = storage.log_store(SHARD).await.unwrap();
    let mut quiet = storage.log_store(QUIET).await.unwrap();
    for round in 0..ENTRIES / 32 {
        append(&mut busy, large(1, round * 32..round * 32 + 32)).await;
        append(&mut quiet, large(2, round..round + 1)).await;
    }
    storage
}

async fn stored(storage: &Storage, shard: ShardId) -> Vec<Entry> {
    all(&mut storage.log_store(shard).await.unwrap()).await
}

#[tokio::test]
async fn they_are_in_no_table_and_are_there_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    drop(filled(dir.path()).await);
    let storage = open(dir.path());
    let in_tables = storage
        .shared
        .records
        .engine
        .table_bytes(Family::Log, &[0], &[0xff]);
    assert!(in_tables.unwrap() < 1 << 20);
    assert!(stored(&storage, SHARD).await == large(1, 0..ENTRIES));
    let log = storage.log_store(SHARD).await.unwrap();
    assert!(log.usage().bytes() > ENTRIES << 16, "they count in full");
}

#[tokio::test]
async fn a_few_that_stay_pin_no_segment_and_survive_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    drop(filled(dir.path()).await);
    let storage = open(dir.path());
    assert!(kept(dir.path()).len() >= 4);
    let mut busy = storage.log_store(SHARD).await.unwrap();
    busy.purge(id(1, ENTRIES - 1)).await.unwrap();
    until("all segments are retired", || kept(dir.path()).is_empty()).await;
    let copy = killed(dir.path());
    for storage in [storage, open(copy.path())] {
        assert!(stored(&storage, QUIET).await == large(2, 0..ENTRIES / 32));
    }
}

#[tokio::test]
async fn small_ones_are_in_no_table_either_and_are_copied_out_of_sparse_segments() {
    const ROUNDS: u64 = 40;
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let mut busy = storage.log_store(SHARD).await.unwrap();
    let mut quiet = storage.log_store(QUIET).await.unwrap();
    for round in 0..ROUNDS {
        append(&mut busy, small(round * 1_000..(round + 1) * 1_000)).await;
        append(&mut quiet, small(round * 30..(round + 1) * 30)).await;
    }
    drop((busy, quiet, storage));
    let storage = open(dir.path());
    let engine = &storage.shared.records.engine;
    let in_tables = engine.table_bytes(Family::Log, &[0], &[0xff]).unwrap();
    assert!(in_tables < ROUNDS * 1_000 * 80, "{in_tables} bytes");
    assert!(stored(&storage, SHARD).await == small(0..ROUNDS * 1_000));

    let mut busy = storage.log_store(SHARD).await.unwrap();
    busy.purge(id(1, ROUNDS * 1_000 - 1)).await.unwrap();
    until("all segments are retired", || kept(dir.path()).is_empty()).await;
    let copy = killed(dir.path());
    assert!(stored(&open(copy.path()), QUIET).await == small(0..ROUNDS * 30));
}

#[tokio::test]
async fn a_late_copy_brings_back_nothing_that_was_replaced_or_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let mut log = storage.log_store(SHARD).await.unwrap();
    append(&mut log, large(1, 0..3)).await;
    storage.settle().await.unwrap();
    let records = &storage.shared.records;
    let read = (0..3).map(|index| {
        let key = log_entry::key(SHARD, index).to_vec();
        let place = records.engine.get(Family::Place, &key).unwrap().unwrap();
        let from = place_record::decode(&key, &place).unwrap();
        let value = records.segments.pin().read(from).unwrap();
        Relocated { key, from, value }
    });
    let (read, relocator) = (read.collect(), storage.shared.writer.relocator());
    log.truncate_after(Some(id(1, 0))).await.unwrap();
    append(&mut log, large(2, 1..2)).await;
    let relocated = tokio::task::spawn_blocking(move || relocator.relocate(read));
    relocated.await.unwrap().unwrap();
    drop(log);
    assert!(stored(&storage, SHARD).await == [large(1, 0..1), large(2, 1..2)].concat());
}

#[tokio::test]
async fn a_segment_that_is_changed_or_missing_is_damage() {
    let changed: fn(&Path) = |path| {
        let mut bytes = fs::read(path).unwrap();
        bytes[100_000] ^= 1;
        fs::write(path, bytes).unwrap();
    };
    for damage in [changed, |path| fs::remove_file(path).unwrap()] {
        let dir = tempfile::tempdir().unwrap();
        drop(filled(dir.path()).await);
        damage(kept(dir.path()).iter().min().unwrap());
        let storage = open(dir.path());
        assert!(storage.verify(SHARD).is_err());
        assert!(storage.corruption_of(SHARD).is_some());
    }
}
