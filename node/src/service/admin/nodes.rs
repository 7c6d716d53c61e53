//! The calls that change the cluster's nodes and leaders.
//!
//! Invariant: the meta shard decides, against the revision that the caller names; this node only
//! forwards the call.

use std::time::Duration;

use lockstep_model::{
    Command, MetaCommand, MetaRefusal, MetaReply, NodeId, Refusal, Reply, ShardId, meta::Lifecycle,
};
use lockstep_proto::{cluster::v1 as pb, raft::v2 as raft_pb};
use tokio::time::timeout;

use crate::{
    cluster::{
        leadership,
        router::{Router, unexpected},
    },
    error::{fault::Fault, reason::Reason},
    replica::handover::HandedOver,
};

/// How long an activation waits for its node.
const RESUME_TIMEOUT: Duration = Duration::from_secs(2);

/// Sets what a node should become. Returns the new revision of the tables.
///
/// # Errors
/// If the meta shard refuses, or has no leader.
pub async fn set_lifecycle(
    router: &Router,
    node: u64,
    lifecycle: Lifecycle,
    expected: Option<u64>,
) -> Result<u64, Fault> {
    let command = MetaCommand::SetLifecycle {
        node: node_id(node)?,
        lifecycle,
        expected,
    };
    change(router, command).await
}

/// Removes a node from the registry. Returns the new revision of the tables.
///
/// # Errors
/// If the meta shard refuses, or has no leader.
pub async fn remove(router: &Router, node: u64, expected: Option<u64>) -> Result<u64, Fault> {
    let command = MetaCommand::RemoveNode {
        node: node_id(node)?,
        expected,
    };
    change(router, command).await
}

async fn change(router: &Router, command: MetaCommand) -> Result<u64, Fault> {
    let command = Command::Meta(command);
    match router.command(ShardId::META, command).await? {
        Reply::Meta(MetaReply::Changed { revision }) => Ok(revision),
        Reply::Refused(refusal) => Err(refusal.into()),
        other => Err(unexpected(&other).into()),
    }
}

fn node_id(node: u64) -> Result<NodeId, Fault> {
    match node {
        0 => Err(Fault::invalid(
            "node_id",
            "must be the id of a node, as GetStatus lists them",
        )),
        node => Ok(NodeId(node)),
    }
}

/// Makes a node hand over its leadership.
///
/// # Errors
/// If the node is not known or does not answer.
pub async fn transfer(
    router: &Router,
    request: pb::TransferLeadersRequest,
) -> Result<pb::TransferLeadersResponse, Fault> {
    let node = node_id(request.node_id)?;
    let unknown = |node: NodeId| Fault::from(Refusal::Meta(MetaRefusal::NoSuchNode { node }));
    if let Some(to) = request.to_node_id {
        let to = node_id(to)?;
        router.directory().node(to).ok_or_else(|| unknown(to))?;
        if to == node {
            return Err(Fault::invalid(
                "to_node_id",
                "name another node than the one that hands over",
            ));
        }
    }
    if node == router.directory().me {
        let done = here(router, request.shard, request.to_node_id).await;
        return Ok(pb::TransferLeadersResponse {
            transferred: numbers(&done.transferred),
            kept: numbers(&done.kept),
        });
    }
    let record = router.directory().node(node).ok_or_else(|| unknown(node))?;
    let silent = |words: String| {
        Fault::unavailable(
            Reason::NodeUnreachable,
            format!(
                "node {node} at {} does not answer: {words}",
                record.peer_address
            ),
        )
    };
    let peer = router
        .peers()
        .get(node, &record.peer_address)
        .map_err(|error| silent(error.to_string()))?;
    let asked = raft_pb::HandOverRequest {
        shard: request.shard,
        to_node_id: request.to_node_id,
    };
    let done = peer.client().hand_over(asked).await;
    let done = done
        .map_err(|status| silent(status.message().to_owned()))?
        .into_inner();
    Ok(pb::TransferLeadersResponse {
        transferred: done.transferred,
        kept: done.kept,
    })
}

/// Lets a node lead again after a transfer. One that does not answer is probably down, and a restart does the same.
pub async fn resume_leadership(router: &Router, node: NodeId) {
    if node == router.directory().me {
        return router.health.set_avoids_leadership(false);
    }
    let record = router.directory().node(node);
    let peer = record.and_then(|record| router.peers().get(node, &record.peer_address).ok());
    let Some(peer) = peer else { return };
    let to = Some(router.peers().addressee(node, ShardId::META));
    let mut client = peer.quick_client();
    let asked = client.resume_leadership(raft_pb::ResumeLeadershipRequest { to });
    if !matches!(timeout(RESUME_TIMEOUT, asked).await, Ok(Ok(_))) {
        tracing::info!(%node, "the activated node was not told that it may lead again");
    }
}

/// Hands over this node's leadership of one shard, or of all: then it also avoids leadership from now on.
pub async fn here(router: &Router, shard: Option<u32>, to: Option<u64>) -> HandedOver {
    let to = to.map(NodeId);
    match shard {
        Some(shard) => {
            let replicas = router.replica(ShardId(shard)).into_iter().collect();
            leadership::transfer(router, replicas, to).await
        }
        None => leadership::give_up(router, to).await,
    }
}

/// Shards as the wire has them.
#[must_use]
pub fn numbers(shards: &[ShardId]) -> Vec<u32> {
    shards.iter().map(|shard| shard.0).collect()
}
