//! How many replicas each node has yet to get, while copysets are formed one after another.
//!
//! Invariant: what is left can be placed. That holds if no node is owed more replicas than there are shards left, and no
//! zone more than it may have of these shards.

use std::collections::{BTreeMap, BTreeSet};

use super::{Copyset, Voters};
use crate::{
    meta::placement::zones::{Zone, Zones, most_per_zone},
    types::id::NodeId,
};

#[derive(Clone, Copy)]
struct Quota {
    zone: Zone,
    /// The node's load in the end.
    total: usize,
    /// The part of it that is in no copyset yet.
    owed: usize,
}

/// The replicas that are in no copyset yet.
pub(super) struct Quotas {
    nodes: BTreeMap<NodeId, Quota>,
    /// What the nodes of each zone are owed together.
    zones: BTreeMap<Zone, usize>,
    shards: usize,
    factor: usize,
    most_per_zone: usize,
}

impl Quotas {
    /// The loads of a placement that respects the zones.
    pub(super) fn new(
        zones: &Zones,
        nodes: &BTreeSet<NodeId>,
        factor: usize,
        balanced: &Voters,
    ) -> Self {
        let groups = zones.group(nodes.iter().copied());
        let mut quotas = Self {
            nodes: BTreeMap::new(),
            zones: BTreeMap::new(),
            shards: balanced.len(),
            factor,
            most_per_zone: most_per_zone(groups.values().map(Vec::len), factor),
        };
        for (zone, nodes) in groups {
            for node in nodes {
                let total = balanced.values().filter(|it| it.contains(&node)).count();
                quotas.nodes.insert(
                    node,
                    Quota {
                        zone,
                        total,
                        owed: total,
                    },
                );
                *quotas.zones.entry(zone).or_default() += total;
            }
        }
        quotas
    }

    /// The nodes that must be in every remaining copyset.
    pub(super) fn indispensable(&self) -> Copyset {
        let nodes = self.nodes.iter().filter(|(_, it)| it.owed == self.shards);
        nodes.map(|(node, _)| *node).collect()
    }

    /// The nodes that may join an unfinished copyset.
    pub(super) fn candidates(&self, chosen: &Copyset) -> Vec<NodeId> {
        let later = self.most_per_zone * self.shards.saturating_sub(1);
        let lacking = |zone| {
            self.owed_to(zone)
                .saturating_sub(later + self.count(chosen, zone))
        };
        let reserved: usize = self.zones.keys().copied().map(lacking).sum();
        let has_choice = chosen.len() + reserved < self.factor;
        let fitting = self.nodes.iter().filter(|(node, quota)| {
            quota.owed > 0
                && !chosen.contains(node)
                && self.count(chosen, quota.zone) < self.most_per_zone
                && (has_choice || lacking(quota.zone) > 0)
        });
        fitting.map(|(node, _)| *node).collect()
    }

    /// Higher for the nodes that would be hardest to group later: those of large zones, and those in no copyset yet.
    pub(super) fn rank(&self, node: NodeId) -> Option<(bool, usize)> {
        let quota = self.nodes.get(&node)?;
        // Rounded, because a load that differs by one is evened out.
        let zone = (self.owed_to(quota.zone) + quota.total / 2).checked_div(quota.total)?;
        Some((quota.owed == quota.total, zone))
    }

    /// Gives a copyset as many shards as it can take, and returns their number; none if it can take none.
    pub(super) fn take(&mut self, copyset: &Copyset) -> Option<usize> {
        self.even_out(copyset);
        let by_node = self.nodes.iter().map(|(node, quota)| {
            if copyset.contains(node) {
                quota.owed
            } else {
                self.shards.saturating_sub(quota.owed)
            }
        });
        let by_zone = self.zones.keys().filter_map(|zone| {
            let unused = self
                .most_per_zone
                .saturating_sub(self.count(copyset, *zone));
            self.slack(*zone).checked_div(unused)
        });
        let shards = by_node.chain(by_zone).min().filter(|shards| *shards > 0)?;
        for node in copyset {
            let quota = self.nodes.get_mut(node)?;
            quota.owed -= shards;
            *self.zones.get_mut(&quota.zone)? -= shards;
        }
        self.shards -= shards;
        Some(shards)
    }

    /// Where replicas do not divide evenly, it is arbitrary which nodes have one more. So members trade that with
    /// other nodes until they are owed the same: a single replica that is left over would need a copyset of its own.
    fn even_out(&mut self, copyset: &Copyset) {
        let members = copyset.iter().filter_map(|node| self.nodes.get(node));
        let mut owed: Vec<_> = members.map(|quota| quota.owed).collect();
        owed.sort_unstable();
        let Some(&median) = owed.get(owed.len() / 2) else {
            return;
        };
        let others = self.nodes.keys().filter(|node| !copyset.contains(node));
        let others: Vec<_> = others.copied().collect();
        for member in copyset {
            let Some(Quota { zone, owed, .. }) = self.nodes.get(member).copied() else {
                continue;
            };
            let trades = others.iter().filter_map(|other| {
                let trade = if owed > median {
                    (*member, *other)
                } else {
                    (*other, *member)
                };
                let crosses_zones = self.nodes.get(other)?.zone != zone;
                (owed.abs_diff(median) == 1 && self.can_trade(trade))
                    .then_some((crosses_zones, trade))
            });
            if let Some((_, (from, to))) = trades.min() {
                self.adjust(from, -1);
                self.adjust(to, 1);
            }
        }
    }

    /// True if the two would only swap their loads, and neither a node nor a zone would become indispensable by it.
    fn can_trade(&self, (from, to): (NodeId, NodeId)) -> bool {
        let both = self.nodes.get(&from).zip(self.nodes.get(&to));
        both.is_some_and(|(from, to)| {
            from.total == to.total + 1
                && from.owed > 0
                && (1..self.shards.saturating_sub(1)).contains(&to.owed)
                && (from.zone == to.zone || self.slack(to.zone) > self.most_per_zone)
        })
    }

    fn adjust(&mut self, node: NodeId, by: isize) {
        if let Some(quota) = self.nodes.get_mut(&node) {
            let zone = self.zones.entry(quota.zone).or_default();
            for count in [&mut quota.total, &mut quota.owed, zone] {
                *count = count.saturating_add_signed(by);
            }
        }
    }

    fn owed_to(&self, zone: Zone) -> usize {
        self.zones.get(&zone).copied().unwrap_or(0)
    }

    /// How many more replicas of the remaining shards the zone could hold than it is owed.
    fn slack(&self, zone: Zone) -> usize {
        (self.most_per_zone * self.shards).saturating_sub(self.owed_to(zone))
    }

    fn count(&self, nodes: &Copyset, zone: Zone) -> usize {
        let quotas = nodes.iter().filter_map(|node| self.nodes.get(node));
        quotas.filter(|quota| quota.zone == zone).count()
    }
}
