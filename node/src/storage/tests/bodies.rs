//! Entries that outlive their log, because bodies in them are alive.

use std::time::Duration;

use openraft::storage::RaftLogStorage;
use tokio::time::{sleep, timeout};

use super::{SHARD, append, batch, blank, id, open};
use crate::storage::bodies::{kept_entries::tests::bodies_in, trim::Step};

/// A follower has an entry of a leader that was deposed, and gets a snapshot of a later one instead of the log.
/// Raft leaves the entry in the log then, and purges it after the snapshot was installed.
#[tokio::test]
async fn what_came_with_a_snapshot_replaces_what_was_never_committed() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let mut log = storage.log_store(SHARD).await.unwrap();
    append(&mut log, vec![blank(1, 0), batch(1, 1, b"lost")]).await;
    let committed = batch(2, 1, b"committed");
    let came = storage.keep_entries(SHARD, vec![committed.clone()]);
    came.await.unwrap();
    let kept = storage.shared.kept(SHARD);
    kept.restored(Some(1), bodies_in(&[1]), true);
    log.purge(id(2, 9)).await.unwrap();
    storage.shared.writer.barrier().await.unwrap();
    let found = log.bodies().entry(1).await.unwrap();
    assert_eq!(found, Some(committed));
}

#[tokio::test]
async fn a_pin_keeps_what_later_snapshots_drop_until_it_is_released() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    let mut log = storage.log_store(SHARD).await.unwrap();
    append(
        &mut log,
        (0..=4).map(|index| batch(1, index, b"x")).collect(),
    )
    .await;
    let (kept, bodies) = (storage.shared.kept(SHARD), log.bodies());
    let present = async || {
        storage.shared.writer.barrier().await.unwrap();
        let mut found = Vec::new();
        for index in 0..=4 {
            found.extend(bodies.entry(index).await.unwrap().map(|_| index));
        }
        found
    };
    kept.snapshot(Some(2), bodies_in(&[1]));
    let pin = storage.pin_bodies(SHARD, 3);
    log.purge(id(1, 2)).await.unwrap();
    assert!(!pin.holds_space());

    let dead = kept.snapshot(Some(4), bodies_in(&[]));
    assert_eq!(dead.into_ops(SHARD).next(), None);
    log.purge(id(1, 4)).await.unwrap();
    assert_eq!(present().await, [1, 3]);
    let mut step = Step::default();
    kept.trim(&storage.shared.records, SHARD, &mut step)
        .unwrap();
    assert!(step.ops.is_empty() && pin.holds_space());

    // No further snapshot comes.
    drop(pin);
    let freed = async {
        while !present().await.is_empty() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), freed).await.unwrap();
}
