//! Decides how replicas and leadership move when nodes join, drain or are lost.
//!
//! Invariants: the plan depends only on what is observed, so the next planner takes over wherever
//! one stopped. A replica moves as a learner that catches up; then one joint change makes it a
//! voter and removes another. So after each step a shard can lose a minority of its voters, or at
//! least more of them than before. A shard takes one step at a time, and at most
//! [`Observed::limit`] shards move a replica at once.
//!
//! The target is the stored [`Layout`], if that is for the active nodes. Otherwise it is recomputed each time from the
//! present placement: replicas stay where they can, and move only to nodes with at least two replicas fewer.
//!
//! Sources: Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 4.2 (learners catch up
//! before they vote) and 4.3 (joint changes).

mod advance;
mod observed;
mod target;

use std::collections::BTreeMap;

use advance::{Advance, Next, Urgency};
pub use observed::{NodeState, Observed, Penalty, ShardView};

use super::{
    copysets::{Topology, Voters},
    leader_of_each, leaders,
};
use crate::{
    meta::record::Layout,
    types::id::{NodeId, ShardId},
};

/// One change, requested from the shard's leader. It is safe to repeat, or to arrive late: the
/// leader refuses it if the shard is no longer as observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Start a replica that follows the log without a vote.
    AddLearner {
        /// The shard.
        shard: ShardId,
        /// The node.
        node: NodeId,
    },
    /// Make a learner a voter, where voters are missing.
    Promote {
        /// The shard.
        shard: ShardId,
        /// The learner.
        node: NodeId,
    },
    /// Make a learner a voter in place of another one, in one joint change.
    PromoteAndRemove {
        /// The shard.
        shard: ShardId,
        /// The learner.
        add: NodeId,
        /// The voter.
        remove: NodeId,
    },
    /// Remove a useless learner, or a surplus voter.
    RemoveReplica {
        /// The shard.
        shard: ShardId,
        /// The node.
        node: NodeId,
    },
    /// Complete a joint change that was left half done.
    FinishJoint {
        /// The shard.
        shard: ShardId,
    },
    /// Hand the leadership over.
    TransferLeader {
        /// The shard.
        shard: ShardId,
        /// To which voter.
        to: NodeId,
    },
}

/// Why something that should be done is not being done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// Without a majority a shard can decide nothing, not even its own members.
    #[error(
        "shard {shard}: {reachable} of {voters} voters answer, which is no majority: bring nodes back"
    )]
    NoMajority {
        /// The shard.
        shard: ShardId,
        /// How many voters answer.
        reachable: usize,
        /// How many there are.
        voters: usize,
    },
    /// No leader can carry out a step; an election will bring one.
    #[error("shard {shard} has no leader that answers: wait for its election")]
    NoLeader {
        /// The shard.
        shard: ShardId,
    },
    /// The move continues when the learner has caught up.
    #[error("shard {shard}: the new replica on node {node} is catching up")]
    CatchingUp {
        /// The shard.
        shard: ShardId,
        /// The node.
        node: NodeId,
    },
    /// While this voter is away no other may be moved.
    #[error(
        "shard {shard}: voter {node} does not answer or lags behind, and nothing else may move meanwhile: bring it back, or declare it lost"
    )]
    VoterAway {
        /// The shard.
        shard: ShardId,
        /// The voter.
        node: NodeId,
    },
    /// There is no node that could take a replica.
    #[error(
        "shard {shard}: no other node can take the replica of node {node}: add nodes, or bring back those that do not answer"
    )]
    NoNodeFree {
        /// The shard.
        shard: ShardId,
        /// Whose replica.
        node: NodeId,
    },
    /// As many shards as allowed are already moving a replica.
    #[error("{shards} more shards wait for their turn to move a replica")]
    LimitReached {
        /// How many wait.
        shards: usize,
    },
}

/// What to do now. Without steps and obstacles everything is in place.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// At most one for each shard; the most urgent first. They may be carried out together.
    pub steps: Vec<Step>,
    /// What is waited for.
    pub obstacles: Vec<Obstacle>,
}

/// The layout to store before the next plan, if the active nodes, their zones or their machines have changed.
///
/// A cluster gets its first one only when replicas have to move anyway, so an upgrade alone moves none. Health plays no
/// part, so a node that keeps failing changes no layout.
#[must_use]
pub fn next_layout(observed: &Observed) -> Option<Layout> {
    if !observed.lacks_layout() {
        return None;
    }
    let nodes = observed.layout_nodes();
    let topology = Topology::new(observed.settings, observed.active_zones());
    let views = observed.shards.iter();
    let present: Voters = views
        .map(|(shard, it)| (*shard, it.voters.clone()))
        .collect();
    if observed.layout.nodes.is_empty() && topology.balanced(&present) == present {
        return None;
    }
    let shards = topology.grouped(&present);
    Some(Layout { nodes, shards })
}

/// Plans the next steps. Call it again only when these are done or given up, because it does not
/// know of steps in progress. Takes about 0.2 ms for 64 shards on 10 nodes if everything is in
/// place, and up to 0.3 s for 1,024 shards when a node joins 20 others.
#[must_use]
pub fn plan(observed: &Observed) -> Plan {
    let target = target::target(observed);
    let mut advance = Advance::new(observed, target.held);
    let mut handovers = Vec::new();
    let mut continued = Vec::new();
    let mut begins: Vec<(Urgency, Step)> = Vec::new();
    let mut stalled = Vec::new();
    let mut obstacles = Vec::new();
    for (shard, view) in observed.in_order(&target.order) {
        match advance.next(shard, view) {
            Next::Settled => {}
            Next::Handover(step) => handovers.push(step),
            Next::Continue(step) => continued.push(step),
            Next::Begin(urgency, step) => begins.push((urgency, step)),
            Next::Wait(obstacle) => obstacles.push(obstacle),
            Next::Stalled { give_up, obstacle } => {
                stalled.push(give_up);
                obstacles.push(obstacle);
            }
        }
    }
    let mut steps = handovers;
    steps.append(&mut continued);
    let moving = observed.shards.values().filter(|view| view.is_moving());
    let moving = moving.count();

    // The sort is stable: within an urgency the order of the target stays.
    begins.sort_by_key(|(urgency, _)| *urgency);
    let later = begins.split_off(begins.len().min(observed.limit.saturating_sub(moving)));
    steps.extend(begins.into_iter().map(|(_, step)| step));
    // A stalled move must not keep a lost replica from being replaced.
    let urgent = later
        .iter()
        .filter(|(urgency, _)| *urgency == Urgency::Lost);
    steps.extend(stalled.into_iter().take(urgent.count()));
    if !later.is_empty() {
        let shards = later.len();
        obstacles.push(Obstacle::LimitReached { shards });
    }
    if steps.is_empty() && moving == 0 {
        steps = spread_leaders(observed);
    }
    Plan { steps, obstacles }
}

/// Hands leaderships over until the healthiest nodes all lead equally many shards.
fn spread_leaders(observed: &Observed) -> Vec<Step> {
    let mut present = BTreeMap::new();
    let mut candidates = BTreeMap::new();
    for (shard, view) in &observed.shards {
        if let Ok(leader) = observed.standing(*shard, view) {
            present.insert(*shard, leader);
            candidates.insert(*shard, observed.healthiest(view));
        }
    }
    let wanted = leaders(candidates, &present);
    let leaders: BTreeMap<_, _> = leader_of_each(wanted.held).collect();
    observed
        .in_order(&wanted.order)
        .filter_map(|(shard, _)| Some((shard, *leaders.get(&shard)?)))
        .filter(|(shard, to)| present.get(shard) != Some(to))
        .map(|(shard, to)| Step::TransferLeader { shard, to })
        .take(observed.limit)
        .collect()
}

#[cfg(test)]
mod tests;
