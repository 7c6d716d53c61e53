//! Groups replicas into copysets: few sets of nodes, each of which holds whole shards. Two failures stop a shard of
//! three replicas only if both nodes share one, so the aim is that few pairs of nodes do.
//!
//! Invariant: zones, machines and equal loads come first. The result is a placement in which [`Spread`] finds nothing to move, so
//! a planner that knows nothing of copysets leaves it alone.
//!
//! Source: Cidon et al., "Copysets: Reducing the Frequency of Data Loss in Cloud Storage", 2013.

mod quotas;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quotas::Quotas;

use super::{
    desired_voters,
    spread::{Item, Spread},
    zones::Zones,
};
use crate::{
    meta::record::Settings,
    types::id::{NodeId, ShardId},
};

/// A placement may have this much more pairs than the best one found, if it takes fewer moves.
const TOLERANCE_PERCENT: usize = 20;

type Copyset = BTreeSet<NodeId>;
/// The voters of each shard.
pub(super) type Voters = BTreeMap<ShardId, Copyset>;

/// What counts first when nodes are chosen for a copyset. Both are greedy, and neither always wins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Priority {
    FewMoves,
    FewPairs,
}

/// The nodes on which a cluster's shards are to be placed.
pub(super) struct Topology {
    settings: Settings,
    nodes: BTreeSet<NodeId>,
    zones: Zones,
}

impl Topology {
    pub(super) fn new(settings: Settings, zones: Zones) -> Self {
        Self {
            settings,
            nodes: zones.nodes(),
            zones,
        }
    }

    /// True if there are nodes enough for two copysets that do not overlap. With fewer there is little to gain.
    pub(super) fn has_copysets(&self) -> bool {
        self.factor() > 1 && self.nodes.len() >= 2 * self.factor()
    }

    /// The same shards with equal loads, by the fewest moves and regardless of copysets.
    pub(super) fn balanced(&self, present: &Voters) -> Voters {
        self.spread(present, |_| false)
    }

    /// The same shards in copysets. At the founding they have no voters yet.
    pub(super) fn grouped(&self, present: &Voters) -> Voters {
        if !self.has_copysets() {
            return self.balanced(present);
        }
        let mut data = self.with_replacements(present);
        let meta = data.remove(&ShardId::META).unwrap_or_default();
        let balanced = self.balanced(&data);
        let regrouped = |priority| {
            let copysets = self.copysets(&data, &balanced, priority)?;
            Some(assign(&data, &copysets, self.lock_shards()))
        };
        let candidates = [
            regrouped(Priority::FewPairs),
            regrouped(Priority::FewMoves),
            Some(balanced),
        ];
        let candidates = candidates.into_iter().flatten().map(|mut voters| {
            voters.insert(ShardId::META, meta.clone());
            // The meta shard fills the gaps, so that it rarely breaks a copyset up.
            self.balanced(&self.spread(&voters, |shard| shard != ShardId::META))
        });
        let candidates: Vec<_> = candidates.map(|it| (shared_pairs(&it), it)).collect();
        let fewest = candidates.iter().map(|(pairs, _)| *pairs).min();
        let tolerated = fewest.unwrap_or(0) * (100 + TOLERANCE_PERCENT) / 100;
        candidates
            .into_iter()
            .filter(|(pairs, _)| *pairs <= tolerated)
            .min_by_key(|(pairs, voters)| {
                (
                    self.most_lock_shards(voters),
                    moves(present, voters),
                    *pairs,
                )
            })
            .map(|(_, voters)| voters)
            .unwrap_or_default()
    }

    /// Puts empty nodes in the places of those that have left, which keeps the copysets as they are.
    fn with_replacements(&self, present: &Voters) -> Voters {
        let holders: BTreeSet<NodeId> = present.values().flatten().copied().collect();
        let left = holders.difference(&self.nodes);
        let replacements: BTreeMap<_, _> = left.zip(self.nodes.difference(&holders)).collect();
        let replace = |node: &NodeId| replacements.get(node).map_or(*node, |new| **new);
        let shards = present.iter();
        shards
            .map(|(shard, voters)| (*shard, voters.iter().map(replace).collect()))
            .collect()
    }

    /// How many of the first shards have more work than the rest.
    const fn lock_shards(&self) -> usize {
        if self.settings.lock_shards < self.settings.shards {
            self.settings.lock_shards as usize
        } else {
            0
        }
    }

    /// The most lock shards that any node holds.
    fn most_lock_shards(&self, voters: &Voters) -> usize {
        let shards = voters.values().skip(1).take(self.lock_shards());
        let held = |node| shards.clone().filter(|it| it.contains(node)).count();
        self.nodes.iter().map(held).max().unwrap_or(0)
    }

    const fn factor(&self) -> usize {
        self.settings.replication_factor as usize
    }

    fn spread(&self, present: &Voters, stays: impl Fn(ShardId) -> bool) -> Voters {
        let items = present.iter().map(|(shard, voters)| {
            let mut item = Item::new(desired_voters(&self.settings, *shard, self.nodes.len()));
            item.held = voters & &self.nodes;
            if stays(*shard) {
                item.pinned.clone_from(&item.held);
            }
            (*shard, item)
        });
        let spread = Spread::new(
            self.zones.clone(),
            &self.nodes,
            &self.nodes,
            items.collect(),
        );
        spread.settled().held
    }

    /// Copysets with their numbers of shards, which give the loads of `balanced`. Each takes as many shards as it can,
    /// so nodes with equal loads end up in one copyset each, and only the nodes that are left over overlap.
    fn copysets(
        &self,
        present: &Voters,
        balanced: &Voters,
        priority: Priority,
    ) -> Option<Vec<(Copyset, usize)>> {
        let mut quotas = Quotas::new(&self.zones, &self.nodes, self.factor(), balanced);
        let mut unplaced: Vec<Copyset> = present.values().map(|it| it & &self.nodes).collect();
        let mut paired = BTreeSet::new();
        let mut copysets = Vec::new();
        while !unplaced.is_empty() {
            let mut copyset = quotas.indispensable();
            while copyset.len() < self.factor() {
                let affinity = affinity(&unplaced, &copyset);
                let next = quotas.candidates(&copyset).into_iter().max_by_key(|node| {
                    let kept = affinity.get(node);
                    let partners = copyset
                        .iter()
                        .filter(|it| paired.contains(&pair(**it, *node)));
                    (
                        kept.filter(|_| priority == Priority::FewMoves),
                        partners.count(),
                        quotas.rank(*node),
                        kept,
                        Reverse(*node),
                    )
                });
                copyset.insert(next?);
            }
            let shards = quotas.take(&copyset)?;
            unplaced.sort_by_cached_key(|voters| overlap(voters, &copyset));
            unplaced.truncate(unplaced.len().saturating_sub(shards));
            paired.extend(pairs(&copyset));
            copysets.push((copyset, shards));
        }
        Some(copysets)
    }
}

/// How well each node's present replicas fit a copyset that begins with `chosen`: how many it shares with those nodes,
/// and the most that it has in one present copyset.
fn affinity(shards: &[Copyset], chosen: &Copyset) -> BTreeMap<NodeId, (usize, usize)> {
    let mut counts: BTreeMap<&Copyset, usize> = BTreeMap::new();
    for voters in shards {
        *counts.entry(voters).or_default() += 1;
    }
    let mut affinity: BTreeMap<NodeId, (usize, usize)> = BTreeMap::new();
    for (voters, count) in counts {
        let common = overlap(voters, chosen);
        // A node that is busy in another copyset fits no better than an empty one.
        for node in voters.iter().filter(|_| common > 0 || chosen.is_empty()) {
            let (shared, largest) = affinity.entry(*node).or_default();
            *shared += count * common;
            *largest = (*largest).max(count * voters.len());
        }
    }
    affinity
}

/// Gives each lock shard the copyset with the fewest of them, and each other shard the one that has most of its replicas
/// already. Among equals they take turns.
fn assign(present: &Voters, copysets: &[(Copyset, usize)], lock_shards: usize) -> Voters {
    let mut given = vec![0; copysets.len()];
    let mut assigned = Voters::new();
    let mut locks: BTreeMap<NodeId, usize> = BTreeMap::new();
    for (shard, voters) in present.iter().take(lock_shards) {
        let best = copysets
            .iter()
            .zip(&mut given)
            .filter(|((_, room), given)| **given < *room)
            .min_by_key(|((nodes, _), _)| {
                let busiest = nodes.iter().filter_map(|node| locks.get(node)).max();
                (busiest.copied(), Reverse(overlap(nodes, voters)))
            });
        if let Some(((nodes, _), given)) = best {
            *given += 1;
            assigned.insert(*shard, nodes.clone());
            for node in nodes {
                *locks.entry(*node).or_default() += 1;
            }
        }
    }
    let factor = copysets.first().map_or(0, |(nodes, _)| nodes.len());
    for kept in (0..=factor).rev() {
        for (shard, voters) in present {
            if assigned.contains_key(shard) {
                continue;
            }
            let best = copysets
                .iter()
                .zip(&mut given)
                .filter(|((nodes, room), given)| **given < *room && overlap(nodes, voters) == kept)
                .min_by_key(|(_, given)| **given);
            if let Some(((nodes, _), given)) = best {
                *given += 1;
                assigned.insert(*shard, nodes.clone());
            }
        }
    }
    assigned
}

fn overlap(one: &Copyset, other: &Copyset) -> usize {
    one.intersection(other).count()
}

fn pair(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    (one.min(other), one.max(other))
}

fn pairs(nodes: &Copyset) -> impl Iterator<Item = (NodeId, NodeId)> {
    nodes
        .iter()
        .flat_map(|one| nodes.range(..*one).map(|other| pair(*one, *other)))
}

/// How many pairs of nodes share a data shard.
fn shared_pairs(voters: &Voters) -> usize {
    let data = voters.iter().filter(|(shard, _)| **shard != ShardId::META);
    let all: BTreeSet<_> = data.flat_map(|(_, nodes)| pairs(nodes)).collect();
    all.len()
}

/// How many replicas have to be copied. Both have the same shards.
fn moves(from: &Voters, to: &Voters) -> usize {
    let both = from.values().zip(to.values());
    both.map(|(from, to)| to.difference(from).count()).sum()
}
