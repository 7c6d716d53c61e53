//! What a node tells its peers about its health.
//!
//! Invariant: a missing field reads as a healthy node's.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use lockstep_model::{NodeId, ShardId, placement::planner::Penalty};
use lockstep_proto::raft::v2 as pb;

use crate::{process::headroom::Headroom, replica::capacity::FreeCapacity};

/// One node's report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// How unfit it is to lead.
    pub penalty: Penalty,
    /// How long its syncs take, or its oldest write has waited if that is longer.
    pub write_latency: Duration,
    /// What it has left of disk space and memory.
    pub room: FreeCapacity,
    /// The shards whose replicas on it are damaged.
    pub damaged: BTreeSet<ShardId>,
    /// The nodes that have just answered it, and that reach a majority.
    pub reaches: BTreeSet<NodeId>,
    /// The nodes that it cannot reach, although others do.
    pub cut_from: BTreeSet<NodeId>,
    /// True if it reaches no majority.
    pub isolated: bool,
    /// True if a node that it is cut from leads a shard.
    pub misses_leader: bool,
    /// How long the last answer of each peer took. Silent peers are left out.
    pub round_trips: BTreeMap<NodeId, Duration>,
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl From<Report> for pb::GetHealthResponse {
    fn from(report: Report) -> Self {
        let headroom = |of: Headroom| pb::Headroom {
            soft_bytes: of.soft,
            hard_bytes: of.hard,
        };
        Self {
            penalty: report.penalty.0,
            write_latency_ms: millis(report.write_latency),
            memory: Some(headroom(report.room.memory)),
            disk: Some(headroom(report.room.disk)),
            memory_exhausted: report.room.is_exhausted,
            damaged: report.damaged.iter().map(|shard| shard.0).collect(),
            reaches: report.reaches.iter().map(|node| node.0).collect(),
            cut_from: report.cut_from.iter().map(|node| node.0).collect(),
            isolated: report.isolated,
            misses_leader: report.misses_leader,
            round_trips_ms: report
                .round_trips
                .iter()
                .map(|(node, time)| (node.0, millis(*time)))
                .collect(),
            clock: None,
        }
    }
}

impl From<pb::GetHealthResponse> for Report {
    fn from(wire: pb::GetHealthResponse) -> Self {
        let headroom = |of: Option<pb::Headroom>| {
            of.map_or(Headroom::UNKNOWN, |of| Headroom {
                soft: of.soft_bytes,
                hard: of.hard_bytes,
            })
        };
        let room = FreeCapacity {
            memory: headroom(wire.memory),
            disk: headroom(wire.disk),
            is_exhausted: wire.memory_exhausted,
        };
        Self {
            penalty: Penalty(wire.penalty),
            write_latency: Duration::from_millis(wire.write_latency_ms),
            room,
            damaged: wire.damaged.into_iter().map(ShardId).collect(),
            reaches: wire.reaches.into_iter().map(NodeId).collect(),
            cut_from: wire.cut_from.into_iter().map(NodeId).collect(),
            isolated: wire.isolated,
            misses_leader: wire.misses_leader,
            round_trips: wire
                .round_trips_ms
                .iter()
                .map(|(node, ms)| (NodeId(*node), Duration::from_millis(*ms)))
                .collect(),
        }
    }
}
