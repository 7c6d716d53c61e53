//! The follower's end of one AppendEntries, with entries or without.
//!
//! Invariant: it is answered, in words if no replica could take it.

use lockstep_proto::raft::v2 as pb;
use tonic::Status;

use super::PeerServer;
use crate::{
    cluster::replication::conflict,
    process::{
        boot_time::BootTime,
        crash::{self, Point},
    },
    raft::wire,
    storage::migration::first_entries,
};

/// Marks the keys of a request at once, and calls `on_receipt` if the leader waits for that. Hands the request to its replica
/// when the result is first polled.
pub(super) fn append(
    server: &PeerServer,
    mut request: pb::AppendRequest,
    on_receipt: &mut dyn FnMut(),
) -> impl Future<Output = pb::AppendResponse> + use<> {
    let replica = server.replica(request.to.take()).and_then(|replica| {
        let leader = request.vote.unwrap_or_default().node_id;
        let admitted = server.router()?.copy_check.admits(leader, replica.shard);
        admitted.map(|()| replica).map_err(Status::unavailable)
    });
    if replica.as_ref().is_ok_and(|replica| replica.mark(&request)) {
        on_receipt();
    }
    let node = server.context().ok();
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
        let found = {
            let entries = request.entries.iter().map(|entry| entry.log_id);
            let named = request.prev_log_id.into_iter().chain(entries);
            conflict::find(&replica, &request.vote, named)
        };
        if let Some(found) = found {
            if let Some(node) = node {
                Box::pin(conflict::record(&node.storage, replica.shard, found)).await;
            }
            return wire::unavailable(&found.to_string());
        }
        if let Some(first) = request.entries.first()
            && first.log_id.index > 0
            && first_entries::is_partial(&first.log_id)
        {
            crash::point(Point::MigrationPiece);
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
