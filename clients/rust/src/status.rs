//! The cluster as one of its nodes sees it.
//!
//! Invariant: an id of 0, which means "none" on the wire, is `None` here.

mod health;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::{Duration, SystemTime},
};

use lockstep_model::id::{NodeId, ShardId};
use lockstep_proto::cluster::v1 as wire;

pub use self::health::{HealthProblem, HealthProblemKind, NodeHealth};

/// Nodes and shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterStatus {
    /// 32 hexadecimal digits.
    pub cluster_id: String,
    /// The nodes, as the wire orders them.
    pub nodes: Vec<NodeStatus>,
    /// The shards, as the wire orders them; 0 is the meta shard.
    pub shards: Vec<ShardStatus>,
    /// The node that answered.
    pub answered_by: NodeId,
    /// The revision of the cluster's tables that the answering node has.
    pub revision: u64,
    /// How many replicas each shard should have.
    pub replication_factor: u32,
    /// True if all replicas and leaders are known to be where they belong.
    pub settled: bool,
    /// What keeps replicas from their places, in words.
    pub obstacles: Vec<String>,
}

/// The cluster's status, with the nodes' health and how far an upgrade has come.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UpgradeStatus {
    /// Nodes and shards, from the same answer.
    pub cluster: ClusterStatus,
    /// The cluster version, which says what formats the nodes write. Never none.
    pub version: Option<u32>,
    /// What it can be raised to, if every node answers and supports a newer one.
    pub available: Option<u32>,
    /// The cluster versions that each node's release supports; only nodes that answered.
    pub supported: BTreeMap<NodeId, RangeInclusive<u32>>,
    /// The health of each node that answered.
    pub health: BTreeMap<NodeId, NodeHealth>,
    /// The nodes whose leadership was transferred away by hand. They lead only what no other node can.
    pub avoiding_leadership: BTreeSet<NodeId>,
    /// Locks and sessions live in data shards 1 to this number.
    pub lock_shards: u32,
}

/// The result of a hand-over of leadership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transferred {
    /// Other nodes lead these now.
    pub transferred: Vec<ShardId>,
    /// No node took these over in time.
    pub kept: Vec<ShardId>,
}

/// What a node should become.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifecycle {
    /// It holds its share of the shards.
    Active,
    /// It is being emptied.
    Draining,
    /// It is not expected back.
    Lost,
    /// Something that this version does not know.
    Unknown,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    /// Its id.
    pub id: NodeId,
    /// Its name.
    pub name: String,
    /// Where clients reach it.
    pub client_address: String,
    /// Where peers reach it.
    pub peer_address: String,
    /// The version that it runs.
    pub version: String,
    /// Its failure domain; may be empty.
    pub zone: String,
    /// False when it did not answer the asked node.
    pub reachable: bool,
    /// Whether it is ready to serve.
    pub ready: bool,
    /// Why it is not ready, if it says so.
    pub not_ready: Option<String>,
    /// Its message if its disk is nearly full: it then refuses requests that need space.
    pub disk_low: Option<String>,
    /// How it is protected; none if it did not answer.
    pub security: Option<NodeSecurity>,
    /// How many shards it leads.
    pub shards_led: u32,
    /// How many shards it has replicas of, by its own report.
    pub shards_held: u32,
    /// How many shards the placement gives it; 0 once it is drained.
    pub shards_placed: u32,
    /// What is to become of it.
    pub lifecycle: Lifecycle,
}

/// A shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardStatus {
    /// Its id.
    pub id: ShardId,
    /// Its leader, where known.
    pub leader: Option<NodeId>,
    /// The leader's term.
    pub term: u64,
    /// Its replicas.
    pub replicas: Vec<ReplicaStatus>,
    /// The last index of the leader's log.
    pub last_index: u64,
    /// The last index that a quorum has.
    pub committed_index: u64,
}

/// A shard's copy on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The node.
    pub node: NodeId,
    /// Whether it votes.
    pub voter: bool,
    /// The highest log index known to be on it.
    pub matched_index: u64,
    /// Entries behind the leader's log.
    pub lag: u64,
}

impl From<wire::GetStatusResponse> for ClusterStatus {
    fn from(status: wire::GetStatusResponse) -> Self {
        Self {
            cluster_id: status.cluster_id,
            nodes: status.nodes.into_iter().map(Into::into).collect(),
            shards: status.shards.into_iter().map(Into::into).collect(),
            answered_by: NodeId(status.answered_by),
            revision: status.revision,
            replication_factor: status.replication_factor,
            settled: status.settled,
            obstacles: status.obstacles,
        }
    }
}

impl From<wire::GetStatusResponse> for UpgradeStatus {
    fn from(status: wire::GetStatusResponse) -> Self {
        let supported = status.nodes.iter().filter_map(|node| {
            let range = node.cluster_versions?;
            Some((NodeId(node.node_id), range.min..=range.max))
        });
        let nodes = status.nodes.iter();
        let health =
            nodes.filter_map(|node| Some((NodeId(node.node_id), node.health.clone()?.into())));
        let avoiding = status.nodes.iter().filter(|node| node.avoids_leadership);
        Self {
            lock_shards: match status.lock_shards {
                0 => status.shards.iter().map(|it| it.shard).max().unwrap_or(0),
                count => count,
            },
            health: health.collect(),
            avoiding_leadership: avoiding.map(|node| NodeId(node.node_id)).collect(),
            version: Some(status.cluster_version),
            available: Some(status.available_cluster_version).filter(|version| *version > 0),
            supported: supported.collect(),
            cluster: status.into(),
        }
    }
}

impl From<wire::NodeStatus> for NodeStatus {
    fn from(node: wire::NodeStatus) -> Self {
        let lifecycle = match node.lifecycle() {
            wire::NodeLifecycle::Active => Lifecycle::Active,
            wire::NodeLifecycle::Draining => Lifecycle::Draining,
            wire::NodeLifecycle::Lost => Lifecycle::Lost,
            wire::NodeLifecycle::Unspecified => Lifecycle::Unknown,
        };
        Self {
            lifecycle,
            shards_placed: node.shards_placed,
            id: NodeId(node.node_id),
            name: node.name,
            client_address: node.client_address,
            peer_address: node.peer_address,
            version: node.version,
            zone: node.zone,
            reachable: node.reachable,
            ready: node.ready,
            not_ready: Some(node.not_ready).filter(|why| !why.is_empty()),
            security: node.security.map(NodeSecurity::from),
            disk_low: Some(node.disk_low).filter(|words| !words.is_empty()),
            shards_led: node.shards_led,
            shards_held: node.shards_held,
        }
    }
}

impl From<wire::ShardStatus> for ShardStatus {
    fn from(shard: wire::ShardStatus) -> Self {
        Self {
            id: ShardId(shard.shard),
            leader: (shard.leader != 0).then_some(NodeId(shard.leader)),
            term: shard.term,
            replicas: shard.replicas.into_iter().map(Into::into).collect(),
            last_index: shard.last_index,
            committed_index: shard.committed_index,
        }
    }
}

impl From<wire::ReplicaStatus> for ReplicaStatus {
    fn from(replica: wire::ReplicaStatus) -> Self {
        Self {
            node: NodeId(replica.node_id),
            voter: replica.voter,
            matched_index: replica.matched_index,
            lag: replica.lag,
        }
    }
}

/// How a node is protected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSecurity {
    /// When its certificate expires; none without TLS.
    pub certificate_expires: Option<SystemTime>,
    /// True if callers have to say who they are.
    pub authenticates: bool,
    /// The id of the key that protects its data; none if that is not encrypted.
    pub encryption_key_id: Option<String>,
}

impl From<lockstep_proto::cluster::v1::NodeSecurity> for NodeSecurity {
    fn from(node: lockstep_proto::cluster::v1::NodeSecurity) -> Self {
        let expires = Duration::from_millis(node.certificate_expires_at_ms);
        Self {
            certificate_expires: (!expires.is_zero()).then(|| SystemTime::UNIX_EPOCH + expires),
            authenticates: node.authenticates,
            encryption_key_id: Some(node.encryption_key_id).filter(|id| !id.is_empty()),
        }
    }
}
