//! Appends that are acknowledged before the database has them.

use openraft::storage::RaftLogStorage;

use super::{SHARD, all, append, batch, blank, id, open};
use crate::storage::{
    Storage,
    commit::backlog::MAX_APPENDS,
    database::family::Family,
    log::{
        log_entry,
        tail::{MAX_BYTES, MAX_ENTRIES},
    },
};

fn is_in_database(storage: &Storage, index: u64) -> bool {
    let key = log_entry::key(SHARD, index);
    let engine = &storage.shared.records.engine;
    engine.get(Family::Log, &key).unwrap().is_some()
}

#[tokio::test]
async fn the_database_gets_appends_when_they_are_many_or_something_else_comes() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let mut log = storage.log_store(SHARD).await.unwrap();
    let next = MAX_APPENDS as u64;
    for index in 0..=next {
        append(&mut log, vec![blank(1, index)]).await;
    }
    assert!(is_in_database(&storage, next - 1));
    assert!(!is_in_database(&storage, next));
    storage.put_meta("name", b"value").await.unwrap();
    assert!(is_in_database(&storage, next));
}

#[tokio::test]
async fn the_last_commit_mark_counts_with_and_without_a_restart() {
    for restarts in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut storage = open(dir.path());
        let mut log = storage.log_store(SHARD).await.unwrap();
        for index in 0..5 {
            log.save_committed(Some(id(1, index))).await.unwrap();
            append(&mut log, vec![blank(1, index)]).await;
        }
        drop(log);
        if restarts {
            drop(storage);
            storage = open(dir.path());
        }
        let mut log = storage.log_store(SHARD).await.unwrap();
        assert_eq!(log.read_committed().await.unwrap(), Some(id(1, 4)));
        assert_eq!(all(&mut log).await.len(), 5);
    }
}

/// One append has more than the tail keeps of what the database has.
#[tokio::test]
async fn what_is_acknowledged_can_be_read_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let mut log = storage.log_store(SHARD).await.unwrap();
    let bytes = vec![7; MAX_BYTES / MAX_ENTRIES];
    let count = MAX_ENTRIES + 100;
    let entries = (0..count as u64).map(|index| batch(1, index, &bytes));
    append(&mut log, entries.collect()).await;
    assert_eq!(all(&mut log).await.len(), count);
}
