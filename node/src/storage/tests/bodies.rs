//! Entries that outlive their log, because bodies in them are alive.

use openraft::storage::RaftLogStorage;

use super::{SHARD, append, batch, blank, id, open};
use crate::storage::bodies::kept_entries::tests::bodies_in;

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
