//! What a node reports about its own health.
//!
//! Invariant: a problem of a kind that this version does not know is kept, with its message.

use lockstep_model::id::{NodeId, ShardId};
use lockstep_proto::cluster::v1 as wire;

/// A node's health.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeHealth {
    /// Empty if the node is healthy.
    pub problems: Vec<HealthProblem>,
}

/// Something that is wrong with a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthProblem {
    /// What kind of fault it is.
    pub kind: HealthProblemKind,
    /// The cause and the remedy.
    pub message: String,
    /// The peers that the node cannot reach.
    pub peers: Vec<NodeId>,
    /// The shards whose replicas are damaged.
    pub shards: Vec<ShardId>,
}

/// The kinds of [`HealthProblem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HealthProblemKind {
    /// Its syncs take far longer than a healthy disk's.
    DiskSlow,
    /// A write has not finished for seconds, or has failed.
    DiskStalled,
    /// Its volume is nearly full.
    DiskLow,
    /// Its memory is nearly full.
    MemoryLow,
    /// A replica is damaged, or differs from the others, and is not repaired yet.
    Damage,
    /// It cannot reach a node that others reach, or it reaches no majority.
    PeerUnreachable,
    /// A kind that this version does not know.
    Unknown,
}

impl HealthProblemKind {
    /// The name that metrics and `lockstepctl` use, such as `disk_slow`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::DiskSlow => "disk_slow",
            Self::DiskStalled => "disk_stalled",
            Self::DiskLow => "disk_low",
            Self::MemoryLow => "memory_low",
            Self::Damage => "damage",
            Self::PeerUnreachable => "peer_unreachable",
            Self::Unknown => "unknown",
        }
    }
}

impl From<wire::NodeHealth> for NodeHealth {
    fn from(health: wire::NodeHealth) -> Self {
        Self {
            problems: health.problems.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<wire::HealthProblem> for HealthProblem {
    fn from(problem: wire::HealthProblem) -> Self {
        let kind = match problem.kind() {
            wire::HealthProblemKind::DiskSlow => HealthProblemKind::DiskSlow,
            wire::HealthProblemKind::DiskStalled => HealthProblemKind::DiskStalled,
            wire::HealthProblemKind::DiskLow => HealthProblemKind::DiskLow,
            wire::HealthProblemKind::MemoryLow => HealthProblemKind::MemoryLow,
            wire::HealthProblemKind::Damage => HealthProblemKind::Damage,
            wire::HealthProblemKind::PeerUnreachable => HealthProblemKind::PeerUnreachable,
            wire::HealthProblemKind::Unspecified => HealthProblemKind::Unknown,
        };
        Self {
            kind,
            message: problem.message,
            peers: problem.peers.into_iter().map(NodeId).collect(),
            shards: problem.shards.into_iter().map(ShardId).collect(),
        }
    }
}
