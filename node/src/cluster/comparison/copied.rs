//! Whether a replica's state is a copy of a leader's that no comparison has vouched for. Such a replica would repeat that
//! leader's mistake, so it is no independent witness.
//!
//! Invariant: the mark is on disk before the snapshot is installed, so it outlasts a restart.

use lockstep_model::ShardId;
use tonic::Status;

use crate::storage::Storage;

fn record_name(shard: ShardId) -> String {
    format!("copied.{shard}")
}

/// True if the replica has installed a snapshot since it last agreed with the others, or if that cannot be read.
#[must_use]
pub fn is_marked(storage: &Storage, shard: ShardId) -> bool {
    match storage.get_meta(&record_name(shard)) {
        Ok(mark) => mark.is_some_and(|mark| !mark.is_empty()),
        Err(_) => true,
    }
}

/// Sets or clears the mark.
///
/// # Errors
/// If it cannot be written.
pub async fn mark(storage: &Storage, shard: ShardId, is_copied: bool) -> Result<(), Status> {
    if is_marked(storage, shard) == is_copied {
        return Ok(());
    }
    let mark: &[u8] = if is_copied { &[1] } else { &[] };
    let written = storage.put_meta(&record_name(shard), mark).await;
    written.map_err(|error| Status::unavailable(error.to_string()))
}
