//! A node as JSON, in `status` and `node ls`.

use lockstep_client::{HealthProblem, NodeStatus, UpgradeStatus};
use serde::Serialize;

use super::lifecycle;

/// `node ls`.
#[derive(Debug, Serialize)]
pub(crate) struct NodeList {
    pub(crate) nodes: Vec<Node>,
}

/// A node.
#[derive(Debug, Serialize)]
pub(crate) struct Node {
    node_id: u64,
    name: String,
    client_address: String,
    peer_address: String,
    version: String,
    zone: String,
    reachable: bool,
    ready: bool,
    /// Why not; absent if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    not_ready: Option<String>,
    /// That its disk is nearly full; absent if it is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    disk_low: Option<String>,
    /// Empty if it is healthy; absent if it did not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    problems: Option<Vec<Problem>>,
    avoids_leadership: bool,
    shards_led: u32,
    shards_held: u32,
    shards_placed: u32,
    lifecycle: &'static str,
}

#[derive(Debug, Serialize)]
struct Problem {
    kind: &'static str,
    message: String,
    peers: Vec<u64>,
    shards: Vec<u32>,
}

impl From<&UpgradeStatus> for NodeList {
    fn from(status: &UpgradeStatus) -> Self {
        let nodes = status.cluster.nodes.iter();
        Self {
            nodes: nodes.map(|node| Node::new(node, status)).collect(),
        }
    }
}

impl Node {
    fn new(node: &NodeStatus, status: &UpgradeStatus) -> Self {
        let health = status.health.get(&node.id);
        Self {
            node_id: node.id.0,
            name: node.name.clone(),
            client_address: node.client_address.clone(),
            peer_address: node.peer_address.clone(),
            version: node.version.clone(),
            zone: node.zone.clone(),
            reachable: node.reachable,
            ready: node.ready,
            not_ready: node.not_ready.clone(),
            disk_low: node.disk_low.clone(),
            problems: health.map(|health| health.problems.iter().map(Into::into).collect()),
            avoids_leadership: status.avoiding_leadership.contains(&node.id),
            shards_led: node.shards_led,
            shards_held: node.shards_held,
            shards_placed: node.shards_placed,
            lifecycle: lifecycle(node.lifecycle),
        }
    }
}

impl From<&HealthProblem> for Problem {
    fn from(problem: &HealthProblem) -> Self {
        Self {
            kind: problem.kind.name(),
            message: problem.message.clone(),
            peers: problem.peers.iter().map(|peer| peer.0).collect(),
            shards: problem.shards.iter().map(|shard| shard.0).collect(),
        }
    }
}
