//! The follower's end of one AppendEntries, with entries or without.
//!
//! Invariant: it is answered, in words if no replica could take it.

use lockstep_proto::raft::v1 as pb;
use openraft::async_runtime::WatchReceiver as _;
use tonic::Status;

use super::PeerServer;
use crate::{
    process::boot_time::BootTime,
    raft::{committed_conflict::CommittedConflict, wire},
    telemetry::throttle::Throttle,
};

/// The leader repeats its request several times a second.
static CONFLICTS: Throttle = Throttle::new();

/// Hands a request to its replica, when the result is first polled.
pub(super) fn append(
    server: &PeerServer,
    mut request: pb::AppendRequest,
) -> impl Future<Output = pb::AppendResponse> + use<> {
    let replica = server.replica(request.to.take()).and_then(|replica| {
        let leader = request.vote.unwrap_or_default().node_id;
        let admitted = server.router()?.copy_check.admits(leader);
        admitted.map(|()| replica).map_err(Status::unavailable)
    });
    async move {
        let replica = match replica {
            Ok(replica) => replica,
            Err(status) => return wire::unavailable(status.message()),
        };
        if !request.entries.is_empty()
            && let Some(why) = replica.refuses_entries()
        {
            return wire::unavailable(why);
        }
        let request = match wire::to_append(request) {
            Ok(request) => request,
            Err(missing) => return wire::unavailable(&missing.to_string()),
        };
        let committed = replica.raft.metrics().borrow_watched().local_committed;
        if let Some(conflict) = CommittedConflict::find(committed, &request) {
            if CONFLICTS.happened().is_some() {
                tracing::error!(shard = %replica.shard, "{conflict}");
            }
            return wire::unavailable(&conflict.to_string());
        }
        // Before Raft takes it, so that a vote that Raft grants afterwards reports it.
        let term = request.vote.leader_id.term;
        replica.contact.note(term, BootTime::now());
        if cfg!(debug_assertions) {
            // The simulation checks leaders' leases against these events.
            tracing::trace!(target: "lockstep_node::lease::contact", shard = replica.shard.0, term);
        }
        match replica.raft.append_entries(request).await {
            Ok(result) => wire::append_result(&result.map_err(Into::into)),
            Err(error) => wire::unavailable(&error.to_string()),
        }
    }
}
