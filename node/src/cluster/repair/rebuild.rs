//! Empties a replica that cannot be opened, so that its leader sends it everything anew.
//!
//! The replica is held closed while it asks. Its leader then commits an entry, which proves that a majority without the
//! replica has the whole log. The end of that log is the *reach* that the empty replica votes by, since the end of its
//! own may be unreadable: it includes all that the replica helped to commit ([`crate::replica::eligibility`]).
//!
//! Invariant: a replica is emptied only after that proof, and keeps its vote. So the only replica of a shard never is,
//! nor is one of a majority that is damaged.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use lockstep_model::{Command, NodeId, ShardId};
use lockstep_proto::raft::v2 as pb;
use tokio::time::timeout;
use tonic::{Response, Status};

use super::{LAST_RESORT, client, peers_of};
use crate::{
    cluster::router::Router,
    raft::{types::LogId, wire},
    replica::Replica,
    storage::Storage,
};

/// How long a leader may take to commit an entry and answer.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(3);

/// Empties a closed replica. Its host opens it again at the next check.
///
/// # Errors
/// If it is open, no healthy leader vouches for a majority without it, or its vote cannot be read.
pub async fn rebuild(router: &Router, storage: &Storage, shard: ShardId) -> Result<(), Status> {
    let held = storage.hold_closed(shard);
    let held = held.map_err(|open| Status::failed_precondition(open.to_string()))?;
    let reach = vouched_reach(router, shard).await.ok_or_else(|| {
        Status::unavailable(format!(
            "the replica is kept as it is until the shard has a healthy leader and a majority without it. {LAST_RESORT}"
        ))
    })?;
    let discarded = storage.discard(held, reach).await;
    discarded.map_err(|error| Status::internal(error.to_string()))?;
    tracing::warn!(%shard, %reach, "emptied a damaged replica: its leader sends it everything anew");
    Ok(())
}

/// Has the leader prove that a majority has the log without this node's replica, which must be held closed. Returns the
/// end of that log; none if nobody vouches.
pub async fn vouched_reach(router: &Router, shard: ShardId) -> Option<LogId> {
    // A node does not hear who leads a shard whose replica is closed here.
    let peers = peers_of(router, shard).into_iter();
    let mut answers: FuturesUnordered<_> = peers.map(|node| ask(router, node, shard)).collect();
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(reach) => return Some(reach),
            Err(status) => {
                tracing::debug!(%shard, %status, "a peer does not vouch for the replica");
            }
        }
    }
    None
}

async fn ask(router: &Router, node: NodeId, shard: ShardId) -> Result<LogId, Status> {
    let request = pb::PrepareRebuildRequest {
        to: Some(router.peers().addressee(node, shard)),
        node_id: router.directory().me.0,
    };
    let mut client = client(router, node)?;
    let limit = router.health.allow(PREPARE_TIMEOUT, 3);
    let answer = timeout(limit, client.prepare_rebuild(request)).await;
    let answer = answer.map_err(|_| Status::deadline_exceeded("it does not answer"))??;
    let reach = answer.into_inner().reach.map(wire::to_log_id);
    reach.ok_or_else(|| Status::internal("the answer names no place in the log"))
}

/// Vouches, as the leader, that a node's replica may be emptied.
///
/// # Errors
/// If this replica does not lead, is damaged itself, or cannot commit.
pub async fn serve_rebuild(
    replica: Arc<Replica>,
    node: u64,
) -> Result<Response<pb::PrepareRebuildResponse>, Status> {
    let deposed = || Status::unavailable("this node does not lead the shard");
    let term = replica.term();
    if !replica.is_followed() {
        return Err(deposed());
    }
    if replica.bodies.is_damaged() {
        return Err(Status::unavailable("the leader's replica is damaged too"));
    }
    let reach = replica.bodies.log_end().as_ref().map(wire::log_id);
    tracing::debug!(shard = %replica.shard, node, "vouching for a rebuild");
    // It does nothing that is not due anyway.
    let committed = replica.proposer.propose(Command::Expire).await;
    if committed.is_err() || replica.term() != term {
        return Err(deposed());
    }
    Ok(Response::new(pb::PrepareRebuildResponse { reach }))
}
