//! Why a shard's leader did not answer, wherever it is.
//!
//! Invariant: it says whether something may have been done.

use lockstep_model::{ClusterVersion, ShardId};

use super::over_quota::OverQuota;

/// Why a request was not answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// No leader could be asked in time. Nothing was done.
    #[error("no leader of shard {shard} can be reached; try again")]
    NoLeader {
        /// The shard.
        shard: ShardId,
    },
    /// The answer was lost, and the request cannot be repeated safely.
    #[error(
        "the leader of shard {shard} was lost before it answered: the request may or may not have taken effect; check before you repeat it"
    )]
    UnknownOutcome {
        /// The shard.
        shard: ShardId,
    },
    /// The leader has too much to do. Nothing was done.
    #[error("shard {shard} has too many requests queued; try again later")]
    Overloaded {
        /// The shard.
        shard: ShardId,
    },
    /// The disks of the shard's leader, or of most of its voters, are nearly full, and the request needs room. Nothing was done.
    #[error(
        "the disks of the nodes that hold shard {shard} are nearly full, and this request needs space: free space on their volumes or enlarge them, or release locks and close sessions, then try again"
    )]
    DiskLow {
        /// The shard.
        shard: ShardId,
    },
    /// The memory of the shard's leader, or of most of its voters, is nearly used up, and the request needs more. Nothing was done.
    #[error(
        "the memory of the nodes that hold shard {shard} is nearly used up, and whatever takes the most is refused first. `lockstepctl status` names the largest queues and namespaces: consume or delete from them, or give the nodes more memory, then try again{users}"
    )]
    MemoryLow {
        /// The shard.
        shard: ShardId,
        /// See [`Memory::explain`](crate::process::memory::Memory::explain).
        users: String,
    },
    /// The request would add to a tenant that has used up its quota. Nothing was done.
    #[error("{0}")]
    OverQuota(Box<OverQuota>),
    /// Keep-alive or resumption of a session that is not there, or is about to end.
    #[error("the session does not exist: it has ended, or was never opened; open another")]
    NoSession,
    /// The request needs a format that the nodes may not write yet. Nothing was done.
    #[error(
        "this needs cluster version {needed}, and the cluster is at {present}: once every node runs the new release, run `lockstepctl upgrade finalize`; on Kubernetes the operator does so unless the version is held"
    )]
    VersionTooLow {
        /// What the request needs.
        needed: ClusterVersion,
        /// The cluster's.
        present: ClusterVersion,
    },
    /// The nodes' versions differ too much.
    #[error("the leader does not understand the request: {what}")]
    Incompatible {
        /// What it said.
        what: String,
    },
}
