//! What the planner knows of nodes and shards.
//!
//! Invariant: a node of which nothing is known counts as lost.

use std::collections::{BTreeMap, BTreeSet};

use super::Obstacle;
use crate::{
    meta::{
        placement::{copysets::Topology, desired_voters, zones::Zones},
        record::{Layout, Lifecycle, Settings},
    },
    types::id::{NodeId, ShardId},
};

/// What the planner knows.
#[derive(Clone, Debug)]
pub struct Observed {
    /// The cluster's settings.
    pub settings: Settings,
    /// Every node of the registry. A voter that is not among them counts as lost.
    pub nodes: BTreeMap<NodeId, NodeState>,
    /// Every shard, the meta shard included.
    pub shards: BTreeMap<ShardId, ShardView>,
    /// The layout that the meta shard has stored; empty if it has none.
    pub layout: Layout,
    /// How many shards may move a replica at once, and how many may hand over leadership at once to
    /// spread it. 0: nothing new starts, but unfinished moves are completed, and leadership leaves
    /// draining nodes.
    pub limit: usize,
}

/// A node as the planner sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// Its zone. Empty: its machine is a zone of its own.
    pub zone: String,
    /// Its machine. Empty: it shares that with no other node.
    pub machine: String,
    /// What it should become.
    pub lifecycle: Lifecycle,
    /// Whether it answers. Should not change after a moment's silence, because learners on a silent
    /// node are given up.
    pub reachable: bool,
    /// How unfit it is to lead.
    pub penalty: Penalty,
}

impl NodeState {
    /// Its zone and its machine.
    pub(super) fn domains(&self) -> (&str, &str) {
        (&self.zone, &self.machine)
    }
}

/// How unfit a node is to lead; less is better. Penalties are only compared with each other, so nodes that are all
/// equally bad share the work as healthy ones do. Values above [`Self::AVOIDS`] stand for faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Penalty(pub u32);

impl Penalty {
    /// Healthy.
    pub const NONE: Self = Self(0);
    /// Healthy, but only since a moment ago.
    pub const RECOVERING: Self = Self(1);
    /// Healthy, but it was asked not to lead.
    pub const AVOIDS: Self = Self(2);

    /// The penalty of a node that is to become this.
    #[must_use]
    pub fn with(self, lifecycle: Lifecycle) -> Self {
        match lifecycle {
            Lifecycle::Active => self,
            Lifecycle::Draining | Lifecycle::Lost => self.max(Self::AVOIDS),
        }
    }
}

/// A shard as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardView {
    /// The voters; during a joint change those of the newer configuration.
    pub voters: BTreeSet<NodeId>,
    /// The learners.
    pub learners: BTreeSet<NodeId>,
    /// The voters and learners whose logs keep up with the leader's, the leader included.
    pub caught_up: BTreeSet<NodeId>,
    /// The leader, where one is known.
    pub leader: Option<NodeId>,
    /// Voters that must not be handed the leadership: their replica is damaged, or a handover to them has just failed.
    pub barred: BTreeSet<NodeId>,
    /// True while a joint change is unfinished.
    pub joint: bool,
}

impl ShardView {
    /// True while a replica of the shard is being moved.
    pub(super) fn is_moving(&self) -> bool {
        self.joint || !self.learners.is_empty()
    }
}

impl Observed {
    /// Every shard once: the given ones first, in their order.
    pub(super) fn in_order<'a>(
        &'a self,
        first: &'a [ShardId],
    ) -> impl Iterator<Item = (ShardId, &'a ShardView)> {
        let mut seen = BTreeSet::new();
        let shards = first.iter().chain(self.shards.keys()).copied();
        shards
            .filter(move |shard| seen.insert(*shard))
            .filter_map(|shard| Some((shard, self.shards.get(&shard)?)))
    }

    /// True if the active nodes are enough for copysets, and no layout is stored for them.
    #[must_use]
    pub fn lacks_layout(&self) -> bool {
        self.layout.nodes != self.layout_nodes()
            && Topology::new(self.settings, self.active_zones()).has_copysets()
    }

    fn active(&self) -> impl Iterator<Item = (NodeId, &NodeState)> {
        let nodes = self.nodes.iter().map(|(node, it)| (*node, it));
        nodes.filter(|(_, it)| it.lifecycle == Lifecycle::Active)
    }

    /// The failure domains of the active nodes.
    pub(super) fn active_zones(&self) -> Zones {
        Zones::with_machines(self.active().map(|(node, it)| (node, it.domains())))
    }

    /// The [`Layout::nodes`] of a layout for the active nodes. Machines count only if they are shared, so that a layout
    /// outlasts their being named.
    pub(super) fn layout_nodes(&self) -> BTreeMap<NodeId, String> {
        let by_zone = || self.active().map(|(node, it)| (node, it.zone.clone()));
        let numbered = self.active_zones().numbered();
        numbered.unwrap_or_else(|| by_zone().collect())
    }

    /// What a node should become.
    pub(super) fn lifecycle(&self, node: NodeId) -> Lifecycle {
        let state = self.nodes.get(&node);
        state.map_or(Lifecycle::Lost, |state| state.lifecycle)
    }

    /// True if the node can do something.
    pub(super) fn answers(&self, node: NodeId) -> bool {
        let state = self.nodes.get(&node);
        state.is_some_and(|state| state.reachable && state.lifecycle != Lifecycle::Lost)
    }

    /// True if the replica counts for a majority.
    pub(super) fn is_healthy(&self, view: &ShardView, node: NodeId) -> bool {
        self.answers(node) && view.caught_up.contains(&node)
    }

    /// True if new replicas may go to the node.
    pub(super) fn may_receive(&self, node: NodeId) -> bool {
        self.answers(node) && self.lifecycle(node) == Lifecycle::Active
    }

    /// How unfit a node is to lead.
    pub(super) fn penalty(&self, node: NodeId) -> Penalty {
        let own = self.nodes.get(&node).map(|state| state.penalty);
        own.unwrap_or_default().with(self.lifecycle(node))
    }

    /// The voters that may lead. None has a worse fault than the leader: it would hand the leadership straight back.
    pub(super) fn successors(&self, view: &ShardView) -> impl Iterator<Item = NodeId> {
        let present = view.leader.map(|leader| self.penalty(leader));
        let worst = present.unwrap_or_default().max(Penalty::AVOIDS);
        view.voters.iter().copied().filter(move |node| {
            self.may_receive(*node)
                && self.is_healthy(view, *node)
                && self.penalty(*node) <= worst
                && (view.leader == Some(*node) || !view.barred.contains(node))
        })
    }

    /// Those of the [successors](Self::successors) that have the least penalty.
    pub(super) fn healthiest(&self, view: &ShardView) -> BTreeSet<NodeId> {
        let least = self.successors(view).map(|node| self.penalty(node)).min();
        self.successors(view)
            .filter(|node| Some(self.penalty(*node)) == least)
            .collect()
    }

    /// The leader of a shard that can carry out a step.
    pub(super) fn standing(&self, shard: ShardId, view: &ShardView) -> Result<NodeId, Obstacle> {
        let voters = view.voters.len();
        let answering = view.voters.iter().filter(|node| self.answers(**node));
        let reachable = answering.count();
        if reachable < majority(voters) {
            return Err(Obstacle::NoMajority {
                shard,
                reachable,
                voters,
            });
        }
        view.leader
            .filter(|leader| self.answers(*leader))
            .ok_or(Obstacle::NoLeader { shard })
    }

    /// How many voters the shard should have.
    pub(super) fn desired_voters(&self, shard: ShardId) -> usize {
        let active = self
            .nodes
            .values()
            .filter(|node| node.lifecycle == Lifecycle::Active);
        desired_voters(&self.settings, shard, active.count())
    }
}

/// How many of this many voters are a majority.
pub(super) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}
