//! Keeps a replica from a leader that [contradicts its committed entries](CommittedConflict).
//!
//! Appends show a conflict only while the leader's log reaches back to it. Once that part is purged the leader sends a
//! snapshot, which looks like any other. So the replica records the conflict.
//!
//! Invariant: a replica that has found a conflict takes no snapshot until it has committed a later entry, or is emptied.

use lockstep_model::ShardId;
use lockstep_proto::raft::v2 as pb;
use openraft::async_runtime::WatchReceiver as _;
use prost::Message as _;
use tonic::Status;

use crate::{
    raft::{
        committed_conflict::CommittedConflict,
        types::{LogId, Vote},
        wire,
    },
    replica::Replica,
    storage::Storage,
    telemetry::throttle::Throttle,
};

/// The leader repeats its requests several times a second.
static APPENDS: Throttle = Throttle::new();
static SNAPSHOTS: Throttle = Throttle::new();

fn record_name(shard: ShardId) -> String {
    format!("conflict.{shard}")
}

fn recorded(storage: &Storage, shard: ShardId) -> Option<CommittedConflict> {
    let record = storage.get_meta(&record_name(shard)).ok()??;
    let committed = pb::LogId::decode(record.as_slice()).ok()?;
    Some(CommittedConflict(wire::to_log_id(committed)))
}

/// Checks the ascending log ids that a leader names. A deposed leader may have entries that were never committed, and Raft
/// turns it away.
#[must_use]
pub fn find(
    replica: &Replica,
    leader: &Vote,
    named: impl Iterator<Item = LogId>,
) -> Option<CommittedConflict> {
    let metrics = replica.raft.metrics();
    let metrics = metrics.borrow_watched();
    let conflict = CommittedConflict::find(metrics.local_committed, named)?;
    let is_deposed = metrics.vote > *leader || metrics.current_term > leader.leader_id.term;
    (!is_deposed).then_some(conflict)
}

/// Records a conflict durably, and logs it.
pub async fn record(storage: &Storage, shard: ShardId, conflict: CommittedConflict) {
    let is_due = APPENDS.happened().is_some();
    // A restart may set the commit index back a little.
    let mut is_new = recorded(storage, shard).is_none_or(|earlier| earlier.0 < conflict.0);
    if is_new {
        let bytes = wire::log_id(&conflict.0).encode_to_vec();
        // A node that cannot write this installs no snapshot either, and reports its disk.
        is_new = storage.put_meta(&record_name(shard), &bytes).await.is_ok();
    }
    if is_new || is_due {
        tracing::error!(%shard, "{conflict}");
    }
}

/// Checks that a replica may take a snapshot, or the bodies that come before one.
///
/// # Errors
/// If a recorded conflict still stands.
pub fn admit_snapshot(storage: &Storage, replica: &Replica) -> Result<(), Status> {
    let Some(conflict) = recorded(storage, replica.shard) else {
        return Ok(());
    };
    let committed = replica.raft.metrics().borrow_watched().local_committed;
    if !conflict.stands(committed, replica.bodies.log_end()) {
        return Ok(());
    }
    if SNAPSHOTS.happened().is_some() {
        tracing::error!(shard = %replica.shard, "refusing a snapshot: {conflict}");
    }
    Err(Status::unavailable(conflict.to_string()))
}
