//! Spreads places (replicas, leadership) evenly over nodes, with as few changes as possible.
//!
//! Invariants: a pinned place is never taken away, and a place only goes to a node that may receive
//! one. Afterwards no chain of changes would make the loads more equal within the limits of the
//! zones and machines: the sum of the squared loads is minimal.
//!
//! It is a flow from shards through their zones and machines to nodes. A change is a path in the residual graph:
//! a node gives a place up, the shard fills it in the same zone or in another, and the node that
//! takes it may in turn give up a place of another shard.

mod path;

use std::collections::{BTreeMap, BTreeSet};

use path::Vertex;

use super::{
    node_ring::NodeRing,
    zones::{Limits, Zone, Zones},
};
use crate::types::id::{NodeId, ShardId};

/// What one shard has and wants.
#[derive(Clone, Debug, Default)]
pub(super) struct Item {
    /// How many nodes it should have.
    pub(super) want: usize,
    /// The nodes that it has.
    pub(super) held: BTreeSet<NodeId>,
    /// Those among them that it keeps.
    pub(super) pinned: BTreeSet<NodeId>,
    /// The nodes that it may get, if not all.
    pub(super) allowed: Option<BTreeSet<NodeId>>,
}

impl Item {
    /// A shard that has nothing yet.
    pub(super) fn new(want: usize) -> Self {
        Self {
            want,
            ..Self::default()
        }
    }

    fn may_get(&self, node: NodeId) -> bool {
        let allowed = self.allowed.as_ref();
        !self.held.contains(&node) && allowed.is_none_or(|allowed| allowed.contains(&node))
    }
}

/// Items, and their load on the nodes.
pub(super) struct Spread {
    zones: Zones,
    ring: NodeRing,
    receivers: BTreeMap<Zone, Vec<NodeId>>,
    /// The shards of each node whose load counts.
    holdings: BTreeMap<NodeId, BTreeSet<ShardId>>,
    items: BTreeMap<ShardId, Item>,
    /// By how many places a shard wants.
    limits: BTreeMap<usize, Limits>,
    /// See [`Settled::order`].
    order: Vec<ShardId>,
}

/// Where everything should be.
pub(super) struct Settled {
    /// The nodes of each shard; fewer than wanted if no node was left.
    pub(super) held: BTreeMap<ShardId, BTreeSet<NodeId>>,
    /// The shards that were given places, in the order in which they should change if not all can
    /// at once. Of each path the last change comes first: it fills the empty node and leaves a
    /// shorter path. If a path were started in its middle, the next computation could undo that,
    /// and so on forever.
    pub(super) order: Vec<ShardId>,
}

impl Spread {
    /// `members` are the nodes whose loads are to be equal; `receivers`, a part of them, may be
    /// given more. Items may hold places on other nodes of `zones` too.
    pub(super) fn new(
        zones: Zones,
        members: &BTreeSet<NodeId>,
        receivers: &BTreeSet<NodeId>,
        items: BTreeMap<ShardId, Item>,
    ) -> Self {
        let wants: BTreeSet<usize> = items.values().map(|item| item.want).collect();
        let mut spread = Self {
            ring: NodeRing::new(members),
            receivers: zones.group(receivers.iter().copied()),
            holdings: members
                .iter()
                .map(|node| (*node, BTreeSet::new()))
                .collect(),
            limits: wants
                .into_iter()
                .map(|want| (want, zones.limits(members, want)))
                .collect(),
            items: BTreeMap::new(),
            order: Vec::new(),
            zones,
        };
        for (shard, item) in items {
            for node in &item.held {
                if let Some(shards) = spread.holdings.get_mut(node) {
                    shards.insert(shard);
                }
            }
            spread.items.insert(shard, item);
        }
        spread
    }

    /// Removes surplus places, fills missing ones, and evens out the load.
    pub(super) fn settled(mut self) -> Settled {
        self.complete();
        self.balance();
        self.finish()
    }

    /// Removes surplus places and fills missing ones, but moves none for the load's sake.
    pub(super) fn completed(mut self) -> Settled {
        self.complete();
        self.finish()
    }

    fn complete(&mut self) {
        let shards: Vec<ShardId> = self.items.keys().copied().collect();
        for shard in &shards {
            self.trim(*shard);
        }
        for shard in &shards {
            self.fill(*shard);
        }
    }

    fn finish(self) -> Settled {
        let items = self.items.into_iter();
        Settled {
            held: items.map(|(shard, item)| (shard, item.held)).collect(),
            order: self.order,
        }
    }

    /// Removes a shard's surplus places, in one zone, on one machine or in total, from the fullest nodes.
    fn trim(&mut self, shard: ShardId) {
        while let Some(item) = self.items.get(&shard) {
            let loose = item.held.difference(&item.pinned).copied();
            let crowded = |node: &NodeId| {
                let count = self.zones.of(*node).map(|zone| self.count(item, zone));
                let limits = self.limits(item);
                (
                    count > Some(limits.zone),
                    self.count_on_machine(item, *node) > limits.machine,
                )
            };
            let surplus = item.held.len() > item.want;
            let given_up = loose
                .filter(|node| surplus || crowded(node) != (false, false))
                .max_by_key(|node| {
                    let distance = self.ring.distance(shard, *node);
                    (crowded(node), self.load(*node), distance, *node)
                });
            let Some(node) = given_up else { return };
            self.take(shard, node);
        }
    }

    /// Fills a shard's missing places: with the next node on the ring whose load is under the mean,
    /// rounded down and then up; then with any node, if necessary by moving places of other shards.
    fn fill(&mut self, shard: ShardId) {
        let total: usize = self.items.values().map(|item| item.want).sum();
        let mean = total / self.holdings.len().max(1);
        while let Some(item) = self.items.get(&shard)
            && item.held.len() < item.want
        {
            let direct = [mean, mean + 1]
                .into_iter()
                .find_map(|bound| self.next_on_ring(shard, item, bound));
            if let Some(node) = direct {
                self.give(shard, node);
            } else if let Some(path) = self.search(Vertex::Shard(shard), |_| true) {
                self.follow(&path);
            } else {
                return;
            }
        }
    }

    fn next_on_ring(&self, shard: ShardId, item: &Item, bound: usize) -> Option<NodeId> {
        let most = self.limits(item).zone;
        self.receivers
            .iter()
            .filter(|(zone, _)| self.count(item, **zone) < most)
            .flat_map(|(_, nodes)| nodes.iter().copied())
            .filter(|node| self.load(*node) < bound && self.has_room(item, *node))
            .min_by_key(|node| (self.ring.distance(shard, *node), *node))
    }

    /// Moves places from fuller to emptier nodes until no path leads from one node to another that
    /// has two fewer.
    fn balance(&mut self) {
        while let Some(path) = self.improvement() {
            self.follow(&path);
        }
    }

    fn improvement(&self) -> Option<Vec<Vertex>> {
        let least = self.holdings.values().map(BTreeSet::len).min()?;
        let mut sources: Vec<_> = self
            .holdings
            .keys()
            .map(|node| (self.load(*node), *node))
            .collect();
        sources.sort_unstable_by(|a, b| b.cmp(a));
        sources
            .into_iter()
            .take_while(|(load, _)| *load >= least + 2)
            .find_map(|(load, node)| {
                self.search(Vertex::Node(node), |to| self.load(to) + 2 <= load)
            })
    }

    fn follow(&mut self, path: &[Vertex]) {
        let hops = path.iter().zip(path.iter().skip(1));
        for (from, to) in hops.rev() {
            match (*from, *to) {
                (Vertex::Node(node), Vertex::Zone(shard, _) | Vertex::Machine(shard, _)) => {
                    self.take(shard, node);
                }
                (Vertex::Zone(shard, _) | Vertex::Machine(shard, _), Vertex::Node(node)) => {
                    self.give(shard, node);
                }
                (
                    Vertex::Zone(..) | Vertex::Machine(..),
                    Vertex::Shard(_) | Vertex::Zone(..) | Vertex::Machine(..),
                )
                | (Vertex::Shard(_) | Vertex::Node(_), _) => {}
            }
        }
    }

    fn give(&mut self, shard: ShardId, node: NodeId) {
        self.order.push(shard);
        if let Some(item) = self.items.get_mut(&shard) {
            item.held.insert(node);
        }
        if let Some(shards) = self.holdings.get_mut(&node) {
            shards.insert(shard);
        }
    }

    fn take(&mut self, shard: ShardId, node: NodeId) {
        if let Some(item) = self.items.get_mut(&shard) {
            item.held.remove(&node);
        }
        if let Some(shards) = self.holdings.get_mut(&node) {
            shards.remove(&shard);
        }
    }

    fn load(&self, node: NodeId) -> usize {
        self.holdings.get(&node).map_or(0, BTreeSet::len)
    }

    fn count(&self, item: &Item, zone: Zone) -> usize {
        let zones = item.held.iter().map(|node| self.zones.of(*node));
        zones.filter(|of| *of == Some(zone)).count()
    }

    /// How many places a shard has on a node's machine; 0 if the node is alone there.
    fn count_on_machine(&self, item: &Item, node: NodeId) -> usize {
        let Some(machine) = self.zones.shared_machine(node) else {
            return 0;
        };
        let machines = item.held.iter().map(|it| self.zones.shared_machine(*it));
        machines.filter(|of| *of == Some(machine)).count()
    }

    /// True if a shard may get a place on this node in addition to those on its machine.
    fn has_room(&self, item: &Item, node: NodeId) -> bool {
        let count = self.count_on_machine(item, node);
        item.may_get(node) && (count == 0 || count < self.limits(item).machine)
    }

    fn limits(&self, item: &Item) -> Limits {
        self.limits.get(&item.want).copied().unwrap_or(Limits {
            zone: item.want,
            machine: item.want,
        })
    }
}
