//! Bits that flip in RocksDB's files: the scrub finds them, writes go on, and the tables are replaced without a loss.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use lockstep_envelope::Keyring;
use lockstep_model::{
    Batch, LogIndex, ShardTime, Timestamp,
    body::{Body, BodyRef},
};
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio_util::sync::CancellationToken;

use super::{SHARD, all, append, batch, id, open, reopen::killed};
use crate::{
    raft::types::{BatchBytes, Entry, Payload, Vote},
    storage::{
        LastEntry, LocalReplicas, LogStore, RecordId, Storage, bodies::rewrite::rewrite,
        database::family::Family, log::log_entry,
    },
};

fn random(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes
}

fn entry(index: u64) -> Entry {
    let length = if index.is_multiple_of(10) { 5_000 } else { 300 };
    batch(1, index, &random(index, length))
}

fn entries(indexes: std::ops::Range<u64>) -> Vec<Entry> {
    indexes.map(entry).collect()
}

async fn flush(storage: &Storage) {
    storage.settle().await.unwrap();
    storage.shared.records.engine.flush().unwrap();
}

/// All but every tenth are put into a table, as by an earlier release.
async fn append_to_tables(storage: &Storage, log: &mut LogStore, indexes: std::ops::Range<u64>) {
    append(log, entries(indexes.clone())).await;
    storage.settle().await.unwrap();
    for index in indexes.filter(|index| !index.is_multiple_of(10)) {
        storage.move_to_table(&log_entry::key(SHARD, index));
    }
    flush(storage).await;
}

/// 200 entries, of which the first half is compacted below level 0, a vote, and a record of the node.
async fn filled(dir: &Path) {
    let storage = open(dir);
    let mut log = storage.log_store(SHARD).await.unwrap();
    log.save_vote(&Vote::new(1, 1)).await.unwrap();
    storage.put_meta("node", b"17").await.unwrap();
    append_to_tables(&storage, &mut log, 0..100).await;
    storage.shared.records.engine.compact().unwrap();
    append_to_tables(&storage, &mut log, 100..200).await;
}

fn tables(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("db")).unwrap();
    let mut tables: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    tables.retain(|path| path.extension().is_some_and(|it| it == "sst"));
    tables.sort();
    tables
}

fn flip(path: &Path, at: u64) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

/// The table that has an entry, and where.
fn find(dir: &Path, index: u64) -> (PathBuf, u64) {
    let wanted = &random(index, 64)[32..];
    let found = tables(dir).into_iter().find_map(|path| {
        let at = memchr::memmem::find(&fs::read(&path).unwrap(), wanted)?;
        Some((path, at as u64))
    });
    found.unwrap()
}

fn scrub(storage: &Storage) {
    storage
        .scrub_once(u64::MAX, CancellationToken::new())
        .unwrap();
}

/// What `cluster::repair` does, with a peer that has all entries.
async fn repair(storage: &Storage, log: &LogStore) {
    let replicas = LocalReplicas {
        open: BTreeMap::from([(SHARD, log.bodies())]),
        closed: Vec::new(),
    };
    let mut outcome = Ok(());
    for _ in 0..5 {
        outcome = storage.replace_tables(replicas.clone(), false).await;
        for corrupt in storage.corruptions() {
            if let RecordId::LogEntry { shard, index } = corrupt.record {
                let missing = storage.missing_entry(shard, index).await.unwrap().unwrap();
                assert!(storage.restore_entry(&missing, entry(index)).await.unwrap());
            }
            storage.recheck(corrupt.record, Some(log.bodies())).await;
        }
    }
    assert_eq!(storage.corruptions(), [], "{outcome:?}");
}

/// As a crash would leave it.
async fn assert_whole(dir: &Path, count: u64) {
    let copy = killed(dir);
    let storage = open(copy.path());
    let mut log = storage.log_store(SHARD).await.unwrap();
    assert!(all(&mut log).await == entries(0..count));
    let vote = log.get_log_reader().await.read_vote().await.unwrap();
    assert_eq!(vote, Some(Vote::new(1, 1)));
    assert_eq!(storage.get_meta("node").unwrap().unwrap(), b"17");
    scrub(&storage);
    assert_eq!(storage.corruptions(), []);
}

#[tokio::test]
async fn a_bit_in_any_table_is_found_by_the_scrub_and_the_table_replaced() {
    let seed = rand::random();
    let mut rng = StdRng::seed_from_u64(seed);
    let good = tempfile::tempdir().unwrap();
    filled(good.path()).await;
    for name in tables(good.path()).iter().map(|it| it.file_name().unwrap()) {
        let size = fs::metadata(good.path().join("db").join(name))
            .unwrap()
            .len();
        let bytes = fs::read(good.path().join("db").join(name)).unwrap();
        let property = memchr::memmem::find(&bytes, b"lumn.family.id").unwrap() as u64;
        // A data block, the name of a property, the magic number at the end, and anywhere, which may be padding.
        for (at, is_checked) in [
            (5, true),
            (property, true),
            (size - 1, true),
            (rng.random_range(0..size), false),
        ] {
            eprintln!("seed {seed}: byte {at} of {name:?}");
            let dir = killed(good.path());
            let storage = open(dir.path());
            let log = storage.log_store(SHARD).await.unwrap();
            flip(&dir.path().join("db").join(name), at);
            storage.shared.records.engine.forget_cached_blocks();
            scrub(&storage);
            assert!(!is_checked || !storage.corruptions().is_empty());
            repair(&storage, &log).await;
            assert_whole(dir.path(), 200).await;
        }
    }
}

#[tokio::test]
async fn writes_go_on_after_a_compaction_has_met_a_damaged_block_and_the_last_copy_stays() {
    for (damaged, is_group_lost) in [(55, false), (155, false), (155, true)] {
        let dir = tempfile::tempdir().unwrap();
        filled(dir.path()).await;
        let storage = open(dir.path());
        let mut log = storage.log_store(SHARD).await.unwrap();
        let engine = &storage.shared.records.engine;
        engine.pause_compactions(&[Family::Meta].into()).unwrap();
        let (table, at) = find(dir.path(), damaged);
        // A table that overlaps the others has them merged, and not only moved.
        for index in [1, 199] {
            let kept = storage.shared.kept(SHARD);
            rewrite(&storage.shared, SHARD, &kept, &entry(index), Vec::new()).unwrap();
        }
        flush(&storage).await;
        // It is only in the memory that reopening the database loses: compacting the log flushes nothing now.
        storage.put_meta("unflushed", b"1").await.unwrap();
        flip(&table, at);
        if is_group_lost {
            // The newest of these tables says from which group the journal is to be replayed.
            let is_meta = |path: &PathBuf| {
                let table = engine.table(path.file_name().unwrap().to_str().unwrap());
                table.unwrap().is_some_and(|it| it.family == Family::Meta)
            };
            flip(&tables(dir.path()).into_iter().rfind(is_meta).unwrap(), 5);
        }
        engine.forget_cached_blocks();
        engine.compact().unwrap();
        assert!(engine.flush().is_err(), "RocksDB has stopped");
        append(&mut log, entries(200..220)).await;
        storage.settle().await.unwrap();
        assert!(!storage.has_stopped());
        assert!(storage.get_meta("unflushed").unwrap().is_some());

        let replicas = LocalReplicas {
            open: BTreeMap::new(),
            closed: vec![SHARD],
        };
        assert_ne!(storage.corruptions(), []);
        scrub(&storage);
        assert!(storage.replace_tables(replicas, false).await.is_err() && table.exists());
        repair(&storage, &log).await;
        assert_whole(dir.path(), 220).await;
    }
}

#[tokio::test]
async fn a_damaged_frame_that_the_database_has_keeps_no_node_from_starting() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path()).await;
    let segment = fs::read_dir(dir.path().join("journal")).unwrap().next();
    let segment = segment.unwrap().unwrap().path();
    let at = memchr::memmem::find(&fs::read(&segment).unwrap(), &random(50, 32));
    flip(&segment, at.unwrap() as u64);
    let storage = open(dir.path());
    let log = storage.log_store(SHARD).await.unwrap();
    scrub(&storage);
    let (shard, index) = (SHARD, 50);
    let found = storage.corruption_of(SHARD).unwrap().record;
    assert_eq!(found, RecordId::LogEntry { shard, index });
    repair(&storage, &log).await;
    assert_whole(dir.path(), 200).await;
}

/// Bytes that this process has read. nextest runs each test in a process of its own.
fn bytes_read() -> u64 {
    let io = fs::read_to_string("/proc/self/io").unwrap();
    let read = io.lines().find_map(|line| line.strip_prefix("rchar: "));
    read.unwrap().parse().unwrap()
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_body_costs_about_its_size_also_encrypted_and_after_it_came_with_a_snapshot() {
    let body = |index: u64, ordinal: u32| random(index << 32 | u64::from(ordinal), 1_000);
    let entry = |index| {
        let bodies = (0..500).map(|ordinal| {
            let bytes = Bytes::from(body(index, ordinal));
            let checksum = crc32fast::hash(&bytes);
            (
                Body {
                    length: 1_000,
                    checksum,
                },
                bytes,
            )
        });
        let batch = Batch {
            at: ShardTime(7),
            wall: Timestamp(8),
            commands: Vec::new(),
        };
        Entry {
            log_id: id(1, index),
            payload: Payload::Normal(BatchBytes::new(&batch, &bodies.collect::<Vec<_>>())),
        }
    };
    let dir = tempfile::tempdir().unwrap();
    let storage = Storage::open_with(dir.path(), None, Some(&Keyring::generate())).unwrap();
    let mut log = storage.log_store(SHARD).await.unwrap();
    storage.keep_entries(SHARD, vec![entry(1)]).await.unwrap();
    log.purge(id(1, 1)).await.unwrap();
    append(&mut log, vec![entry(2)]).await;
    storage.settle().await.unwrap();
    drop(log);

    let bodies = storage.log_store(SHARD).await.unwrap().bodies();
    let space = storage.space();
    // The first one is moved when it is first read, if there is room.
    let first = if space.free() > space.total() / 3 {
        1
    } else {
        2
    };
    for (index, ordinal) in (first..=2).flat_map(|index| [0, 250, 499].map(|it| (index, it))) {
        let place = BodyRef {
            index: LogIndex(index),
            ordinal,
            length: 1_000,
        };
        bodies.forget_old();
        let before = bytes_read();
        let found = bodies.body(&place).await.unwrap().unwrap();
        let cost = bytes_read() - before;
        assert!(found == body(index, ordinal));
        assert!(
            cost < 2_000 || (ordinal == 0 && index == 1),
            "{place:?} cost {cost} bytes"
        );
        if ordinal == 499 {
            let mut entry = LastEntry::default();
            for reads_all in [false, true] {
                let before = bytes_read();
                let among_many = bodies.body_of_many(&place, &mut entry).await.unwrap();
                assert_eq!(bytes_read() - before > 2_000, reads_all);
                assert_eq!(among_many.as_ref(), Some(&found));
                assert!(among_many.unwrap().is_unique(), "it holds on to its entry");
            }
        }
    }
}
