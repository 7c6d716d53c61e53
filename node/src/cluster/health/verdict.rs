//! What is wrong with this node, and what follows from it.
//!
//! Invariant: a problem's message has no figure that changes, so a watch of the status wakes only for news.

use std::collections::BTreeSet;

use lockstep_model::{NodeId, ShardId, placement::planner::Penalty};
use lockstep_proto::cluster::v1::{self as pb, HealthProblemKind as Kind};

use super::report::Report;

pub(super) const STALLED: &str = "this node's disk has stalled or failed, so it serves no clients: use another node, and check the disk";
pub(super) const ISOLATED: &str = "this node reaches no majority of the cluster, so it serves no clients: use another node, start the nodes that are down, or check the network";
pub(super) const MISSES_LEADER: &str = "this node cannot reach a shard's leader that other nodes reach, so it serves no clients: use another node, and check the network";

/// The judgement of one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Empty if the node is healthy.
    pub problems: Vec<Problem>,
    /// Why it turns clients away, if it does.
    pub refusal: Option<&'static str>,
    /// The penalty of its faults, without those that are about to clear. It hands its shards to voters with a lower one.
    pub acute: Penalty,
    /// The peers that answer.
    pub reachable: BTreeSet<NodeId>,
    /// What its peers are told.
    pub report: Report,
}

/// Something that is wrong with a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// Its syncs take far longer than a healthy disk's.
    DiskSlow,
    /// A write has not finished for seconds, or has failed.
    DiskStalled,
    /// Its volume is nearly full.
    DiskLow,
    /// Its memory is nearly full.
    MemoryLow,
    /// These replicas are damaged; if none, a file that all share.
    Damage(BTreeSet<ShardId>),
    /// It and these peers are cut off from each other, and others reach both.
    Cut(BTreeSet<NodeId>),
    /// These peers answer too late to confirm it as a leader.
    SlowLinks(BTreeSet<NodeId>),
    /// It leads a shard without a lease most of the time, and no other problem says why.
    Unconfirmed,
    /// It reaches no majority; these peers do not answer.
    Isolated(BTreeSet<NodeId>),
}

impl Problem {
    /// Its kind in the status and in metrics.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        match self {
            Self::DiskSlow => Kind::DiskSlow,
            Self::DiskStalled => Kind::DiskStalled,
            Self::DiskLow => Kind::DiskLow,
            Self::MemoryLow => Kind::MemoryLow,
            Self::Damage(_) => Kind::Damage,
            Self::Cut(_) | Self::SlowLinks(_) | Self::Unconfirmed | Self::Isolated(_) => {
                Kind::PeerUnreachable
            }
        }
    }

    /// The problem with its cause and its remedy.
    #[must_use]
    pub fn describe(&self) -> pb::HealthProblem {
        let mut problem = pb::HealthProblem {
            kind: self.kind().into(),
            ..pb::HealthProblem::default()
        };
        problem.message = match self {
            Self::DiskSlow => {
                "its disk syncs very slowly: give it a faster disk, or one of its own".to_owned()
            }
            Self::DiskStalled => {
                "a write to its disk does not finish, or has failed: check the disk, or replace the node".to_owned()
            }
            Self::DiskLow => {
                "its volume is nearly full: free some space there, or enlarge it".to_owned()
            }
            Self::MemoryLow => {
                "its memory is nearly used up: delete data, or add memory".to_owned()
            }
            Self::Damage(shards) if shards.is_empty() => {
                "a file on its disk is damaged: its log says what to do if this lasts".to_owned()
            }
            Self::Damage(shards) => {
                problem.shards = shards.iter().map(|shard| shard.0).collect();
                let shards = &problem.shards;
                format!("its replicas of shards {shards:?} are damaged or have stopped: its log says what to do if this lasts")
            }
            Self::Cut(peers) => {
                problem.peers = peers.iter().map(|node| node.0).collect();
                let peers = &problem.peers;
                format!("it is cut off from nodes {peers:?}, which other nodes reach: check the network between them")
            }
            Self::SlowLinks(peers) => {
                problem.peers = peers.iter().map(|node| node.0).collect();
                let peers = &problem.peers;
                format!("nodes {peers:?} answer it too slowly for its heartbeats: check the network, or raise heartbeat_ms")
            }
            Self::Unconfirmed => {
                "no majority confirms it in time as the leader of a shard, so requests are slow or fail: check that the other nodes run, the network, and the nodes' CPU, or raise election_timeout_ms".to_owned()
            }
            Self::Isolated(peers) => {
                problem.peers = peers.iter().map(|node| node.0).collect();
                let peers = &problem.peers;
                format!("it reaches no majority, because nodes {peers:?} do not answer: start them, or check the network")
            }
        };
        problem
    }
}
