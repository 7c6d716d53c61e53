//! Recovering from directories of which each is damaged.

use std::{fs, path::PathBuf};

use bytes::Bytes;
use lockstep_model::{
    Batch, FencingToken, NodeId, ShardTime, Timestamp, body::Body, locks::TOKEN_GAP,
};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use tempfile::TempDir;

use super::{DATA, append, directory, entry, grants, last_token, look, recover, refused};
use crate::{
    raft::types::{BatchBytes, Entry, Payload},
    storage::{
        Storage,
        database::family::Family,
        log::log_entry,
        snapshots::{snapshot_record::chunk_key, snapshot_store::current_head},
    },
};

/// Flips a bit in one record.
async fn spoil(dir: &TempDir, family: Family, key: impl FnOnce(&Storage) -> Vec<u8>) {
    let storage = Storage::open(dir.path()).unwrap();
    let (engine, key) = (&storage.shared.records.engine, key(&storage));
    let mut value = engine.get(family, &key).unwrap().unwrap();
    value[3] ^= 1;
    engine.set(family, &key, Some(value)).unwrap();
    engine.flush().unwrap();
    storage.shutdown().await.unwrap();
}

async fn spoiled(node: u64, data: Vec<Entry>, index: u64) -> TempDir {
    let dir = directory(node, data).await;
    spoil(&dir, Family::Log, |_| log_entry::key(DATA, index).to_vec()).await;
    dir
}

/// The voters of the new data shard, the index at which it begins, and its last token.
async fn outcome(dir: &TempDir) -> (Vec<NodeId>, u64, FencingToken) {
    let (identity, _, survey, machine) = look(dir).await;
    let voters = identity.plan.placement.shards[&DATA].clone();
    (voters, survey.last.index, last_token(&machine))
}

#[tokio::test]
async fn each_entry_comes_from_a_directory_that_has_a_good_copy() {
    // Each is of another leader, so only the entries after it tell which one is wanted.
    let log = || {
        vec![
            entry(1, 1, Payload::Blank),
            entry(2, 2, grants(5)),
            entry(3, 3, Payload::Blank),
        ]
    };
    let one = spoiled(1, log(), 2).await;
    let two = spoiled(2, log(), 1).await;
    let three = spoiled(3, log(), 3).await;
    refused("log entry 2 of shard 1", recover(&[&one]).await);
    recover(&[&one, &two, &three]).await.unwrap();
    let all = vec![NodeId(1), NodeId(2), NodeId(3)];
    for dir in [&one, &two, &three] {
        let expected = (all.clone(), 4, FencingToken(5 + TOKEN_GAP));
        assert_eq!(outcome(dir).await, expected);
    }
}

#[tokio::test]
async fn another_leaders_entry_at_the_same_index_is_no_copy() {
    let first = || entry(1, 1, Payload::Blank);
    let furthest = vec![first(), entry(3, 2, grants(2)), entry(3, 3, Payload::Blank)];
    let deposed = vec![first(), entry(2, 2, grants(9))];

    let one = spoiled(1, furthest.clone(), 2).await;
    let two = directory(2, deposed.clone()).await;
    recover(&[&one, &two]).await.unwrap();
    let expected = (vec![NodeId(2)], 3, FencingToken(9 + TOKEN_GAP));
    assert_eq!(outcome(&two).await, expected);

    // A replica that lags has the right one.
    let one = spoiled(1, furthest.clone(), 2).await;
    let two = directory(2, deposed).await;
    let three = directory(3, furthest[..2].to_vec()).await;
    recover(&[&one, &two, &three]).await.unwrap();
    let all = vec![NodeId(1), NodeId(2), NodeId(3)];
    assert_eq!(outcome(&two).await, (all, 4, FencingToken(2 + TOKEN_GAP)));
}

#[tokio::test]
async fn the_longest_log_is_applied_to_another_directorys_snapshot() {
    let one = directory(1, vec![entry(1, 1, grants(2))]).await;
    let two = directory(2, vec![entry(1, 1, grants(2))]).await;
    recover(&[&one, &two]).await.unwrap();
    let (_, _, survey, _) = look(&one).await;
    append(&one, survey.last, grants(3)).await;
    spoil(&one, Family::Snapshot, |storage| {
        let head = current_head(&storage.shared.records, DATA);
        chunk_key(DATA, head.unwrap().unwrap().generation, 0)
    })
    .await;

    recover(&[&one, &two]).await.unwrap();
    let token = FencingToken(2 + 3 + 2 * TOKEN_GAP);
    let expected = (vec![NodeId(2)], survey.last.index + 2, token);
    assert_eq!(outcome(&two).await, expected);
}

/// It does not compress, so it can be found in a table.
fn noise(index: u64) -> Vec<u8> {
    let mut bytes = vec![0; 500];
    StdRng::seed_from_u64(index).fill_bytes(&mut bytes);
    bytes
}

fn noisy_entry(index: u64) -> Entry {
    let bytes = noise(index);
    let body = Body {
        length: 500,
        checksum: crc32fast::hash(&bytes),
    };
    let batch = Batch {
        at: ShardTime(1_000),
        wall: Timestamp(1_000),
        commands: Vec::new(),
    };
    let content = BatchBytes::new(&batch, &[(body, Bytes::from(bytes))]);
    entry(1, index, Payload::Normal(content))
}

/// Flips a bit in the block that has an entry, and returns its table.
fn spoil_block(dir: &TempDir, index: u64) -> PathBuf {
    let wanted = noise(index);
    for file in fs::read_dir(dir.path().join("db")).unwrap() {
        let path = file.unwrap().path();
        let mut content = fs::read(&path).unwrap();
        if let Some(at) = memchr::memmem::find(&content, &wanted[32..64]) {
            content[at] ^= 1;
            fs::write(&path, content).unwrap();
            return path;
        }
    }
    panic!("no table has entry {index}")
}

#[tokio::test]
async fn damaged_blocks_are_read_past_and_gone_afterwards() {
    const LAST: u64 = 60;
    let (mut dirs, mut tables) = (Vec::new(), Vec::new());
    // The last block hides where a log ends.
    for (node, damaged) in [(1, LAST), (2, LAST), (3, 20)] {
        let dir = directory(node, (1..=LAST).map(noisy_entry).collect()).await;
        // Opening it applies the journal, whatever the last process left there.
        let storage = Storage::open(dir.path()).unwrap();
        (1..=LAST).for_each(|index| storage.move_to_table(&log_entry::key(DATA, index)));
        storage.shared.records.engine.flush().unwrap();
        storage.shutdown().await.unwrap();
        drop(storage);
        tables.push(spoil_block(&dir, damaged));
        dirs.push(dir);
    }
    recover(&dirs.iter().collect::<Vec<_>>()).await.unwrap();
    let all = vec![NodeId(1), NodeId(2), NodeId(3)];
    for (dir, table) in dirs.iter().zip(tables) {
        let (voters, begins, _) = outcome(dir).await;
        assert_eq!((&voters, begins), (&all, LAST + 1));
        let storage = Storage::open(dir.path()).unwrap();
        storage.verify(DATA).unwrap();
        let name = table.file_name().unwrap().to_str().unwrap();
        assert_eq!(storage.shared.records.engine.table(name).unwrap(), None);
        storage.shutdown().await.unwrap();
    }
}
