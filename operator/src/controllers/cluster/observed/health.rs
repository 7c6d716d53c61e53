//! What nodes report about their own health.
//!
//! Invariant: a node that reports nothing counts as healthy.

use super::{Member, Members, Shard};

/// Something that is wrong with a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// What kind of fault it is.
    pub kind: ProblemKind,
    /// The cause and the remedy, as the node puts them.
    pub message: String,
}

/// The kinds of [`Problem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProblemKind {
    /// Its syncs are slow.
    DiskSlow,
    /// Its writes do not finish.
    DiskStalled,
    /// Its volume is nearly full.
    DiskLow,
    /// Its memory is nearly full.
    MemoryLow,
    /// One of its replicas is damaged.
    Damage,
    /// It cannot reach some of its peers.
    PeerUnreachable,
    /// A kind from a later release.
    Unknown,
}

impl ProblemKind {
    /// A stable name.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::DiskSlow => "DiskSlow",
            Self::DiskStalled => "DiskStalled",
            Self::DiskLow => "DiskLow",
            Self::MemoryLow => "MemoryLow",
            Self::Damage => "Damage",
            Self::PeerUnreachable => "PeerUnreachable",
            Self::Unknown => "Unknown",
        }
    }
}

impl Member {
    /// True if it reports no problem.
    #[must_use]
    pub const fn is_healthy(&self) -> bool {
        self.problems.is_empty()
    }

    /// True if it reports a problem of this kind.
    #[must_use]
    pub fn has(&self, kind: ProblemKind) -> bool {
        self.problems.iter().any(|problem| problem.kind == kind)
    }

    /// True if it counts towards a majority: its peers reach it, and its disk takes writes.
    #[must_use]
    pub fn can_vote(&self) -> bool {
        self.is_reachable && !self.has(ProblemKind::DiskStalled)
    }

    /// True if its process runs. A node that is cut off from its peers still tells the operator so.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        self.is_reachable || !self.is_healthy()
    }
}

impl Members {
    /// True if a shard has a majority of voters that [can vote](Member::can_vote).
    #[must_use]
    pub fn can_commit(&self, shard: &Shard) -> bool {
        let voters = shard.replicas.iter().filter(|replica| replica.is_voter);
        let able =
            voters.filter(|replica| self.nodes.get(&replica.node).is_some_and(Member::can_vote));
        able.count() > shard.voters() / 2
    }

    /// True if this node reports a problem.
    #[must_use]
    pub fn is_unhealthy(&self, node: u64) -> bool {
        let member = self.nodes.get(&node);
        member.is_some_and(|member| !member.is_healthy())
    }
}
