//! Failure domains: zones, and the machines in them.
//!
//! Invariant: every node is in exactly one zone, and every machine too. A node that names no machine has one of its own,
//! and the machine of a node that names no zone is a zone of its own.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::id::NodeId;

/// A zone's number, in no meaningful order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Zone(usize);

/// A machine, by the first of its nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Machine(NodeId);

/// The most replicas of one shard that a failure domain may hold.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) zone: usize,
    pub(super) machine: usize,
}

/// Which node is in which zone, and on which machine.
#[derive(Clone)]
pub(super) struct Zones {
    of: BTreeMap<NodeId, Zone>,
    /// Only of the nodes that share their machine.
    machines: BTreeMap<NodeId, Machine>,
}

impl Zones {
    /// The zones of nodes by their zones' names. No two share a machine.
    pub(super) fn new<'a>(nodes: impl Iterator<Item = (NodeId, &'a str)>) -> Self {
        Self::with_machines(nodes.map(|(node, zone)| (node, (zone, ""))))
    }

    /// The same by the names of each node's zone and machine.
    pub(super) fn with_machines<'a>(
        nodes: impl Iterator<Item = (NodeId, (&'a str, &'a str))>,
    ) -> Self {
        // By id, so that the numbers do not depend on the order in which nodes are named.
        let nodes: BTreeMap<_, _> = nodes.collect();
        let mut machines = BTreeMap::new();
        let mut firsts = BTreeMap::new();
        for (node, names) in nodes.iter().filter(|(_, names)| !names.1.is_empty()) {
            let first = *firsts.entry(*names).or_insert(*node);
            if first != *node {
                machines.extend([(first, Machine(first)), (*node, Machine(first))]);
            }
        }
        // A single zone separates nothing. Its machines take the place of zones then, because copysets know only those.
        let names: BTreeSet<&str> = nodes.values().map(|(zone, _)| *zone).collect();
        let is_by_machine = names.len() == 1 && !machines.is_empty();
        let mut named = BTreeMap::new();
        let mut of = BTreeMap::new();
        for (number, (node, (zone, machine))) in nodes.into_iter().enumerate() {
            let name = if zone.is_empty() || is_by_machine {
                ("", machine)
            } else {
                (zone, "")
            };
            let fresh = Zone(number);
            let zone = if name == ("", "") {
                fresh
            } else {
                *named.entry(name).or_insert(fresh)
            };
            of.insert(node, zone);
        }
        Self { of, machines }
    }

    /// All nodes.
    pub(super) fn nodes(&self) -> BTreeSet<NodeId> {
        self.of.keys().copied().collect()
    }

    /// The zone of a node; none for an unknown one.
    pub(super) fn of(&self, node: NodeId) -> Option<Zone> {
        self.of.get(&node).copied()
    }

    /// The machine of a node; none if no other node runs on it.
    pub(super) fn shared_machine(&self, node: NodeId) -> Option<Machine> {
        self.machines.get(&node).copied()
    }

    /// A short text for each node, which changes when nodes are grouped differently; none if no machine is shared.
    pub(super) fn numbered(&self) -> Option<BTreeMap<NodeId, String>> {
        let texts = self.of.iter().map(|(node, zone)| {
            let machine = self.shared_machine(*node).map_or(*node, |it| it.0);
            (*node, format!("{}/{}", zone.0, machine.0))
        });
        (!self.machines.is_empty()).then(|| texts.collect())
    }

    /// The fewest of `want` replicas that one zone, and then one machine, must be allowed to hold, so that they fit on
    /// these nodes.
    pub(super) fn limits(&self, nodes: &BTreeSet<NodeId>, want: usize) -> Limits {
        let groups = self.group(nodes.iter().copied());
        let zone = most_per_zone(groups.values().map(Vec::len), want);
        let room = |nodes: &[NodeId], most: usize| {
            let mut sizes: BTreeMap<Machine, usize> = BTreeMap::new();
            for node in nodes {
                let machine = self.shared_machine(*node).unwrap_or(Machine(*node));
                *sizes.entry(machine).or_default() += 1;
            }
            let usable: usize = sizes.into_values().map(|size| size.min(most)).sum();
            usable.min(zone)
        };
        let fits = |most: &usize| {
            let rooms = groups.values().map(|nodes| room(nodes, *most));
            rooms.sum::<usize>() >= want
        };
        let machine = (1..want).find(fits).unwrap_or(want);
        Limits { zone, machine }
    }

    /// These nodes by zone.
    pub(super) fn group(&self, nodes: impl Iterator<Item = NodeId>) -> BTreeMap<Zone, Vec<NodeId>> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for node in nodes {
            if let Some(zone) = self.of(node) {
                groups.entry(zone).or_default().push(node);
            }
        }
        groups
    }
}

/// The least number of replicas that one zone must be allowed to hold, so that `want` replicas fit
/// into zones of these `sizes`. If they do not fit at all, no zone is limited.
pub(super) fn most_per_zone(sizes: impl Iterator<Item = usize> + Clone, want: usize) -> usize {
    (1..want)
        .find(|most| sizes.clone().map(|size| size.min(*most)).sum::<usize>() >= want)
        .unwrap_or(want)
}
