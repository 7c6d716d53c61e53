//! Which nodes hold which shards: the founding placement, and who should lead.
//!
//! Invariants: both are pure functions of their arguments. A placement gives each shard distinct
//! nodes, in as many zones as possible, and all nodes as equal numbers of replicas as that allows.
//! Within these limits, few pairs of nodes share a shard. It is computed once and stored in the meta shard.
//!
//! Sources: Mirrokni, Thorup, Zadimoghaddam, "Consistent Hashing with Bounded Loads", 2016, for the
//! bound on each node's load; shortest augmenting paths (Edmonds and Karp, 1972) where the bound
//! and the zones together leave no free place on the ring.

mod copysets;
mod node_ring;
pub mod planner;
mod spread;
mod zones;

use std::collections::{BTreeMap, BTreeSet};

use copysets::Topology;
use spread::{Item, Settled, Spread};
use zones::Zones;

use crate::{
    meta::record::{MAX_VOTERS, NodeRecord, Placement, Settings},
    types::id::{NodeId, ShardId},
};

/// Why the shards of a new cluster cannot be placed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// Each replica of a shard needs a node of its own.
    #[error(
        "{nodes} nodes cannot hold {replication_factor} replicas of each shard: name more initial nodes, or choose a smaller replication factor"
    )]
    TooFewNodes {
        /// How many distinct nodes there are.
        nodes: usize,
        /// How many each shard needs.
        replication_factor: u32,
    },
}

/// The founding placement of shards 0..=`settings.shards`, each with its voters in ascending order.
///
/// # Errors
/// If there are fewer nodes than replicas of a shard.
pub fn place(settings: &Settings, nodes: &[NodeRecord]) -> Result<Placement, PlacementError> {
    let zones = Zones::new(nodes.iter().map(|it| (it.node, it.zone.as_str())));
    let members = zones.nodes();
    if members.len() < settings.replication_factor as usize {
        return Err(PlacementError::TooFewNodes {
            nodes: members.len(),
            replication_factor: settings.replication_factor,
        });
    }
    let empty = (0..=settings.shards).map(|shard| (ShardId(shard), BTreeSet::new()));
    let shards = Topology::new(*settings, zones)
        .grouped(&empty.collect())
        .into_iter()
        .map(|(shard, voters)| (shard, voters.into_iter().collect()))
        .collect();
    Ok(Placement {
        revision: 1,
        shards,
        learners: BTreeMap::new(),
    })
}

/// How many voters a shard should have if `nodes` nodes can hold one: the replication factor. For
/// the meta shard, on which every shard's placement depends, the greatest odd number of nodes up to
/// [`MAX_VOTERS`] if that is more; an even number would survive no more losses than the odd one
/// below.
#[must_use]
pub fn desired_voters(settings: &Settings, shard: ShardId, nodes: usize) -> usize {
    let factor = settings.replication_factor as usize;
    if shard != ShardId::META {
        return factor;
    }
    let most = nodes.min(MAX_VOTERS as usize);
    factor.max(most.saturating_sub(usize::from(most.is_multiple_of(2))))
}

/// Which voter should lead each shard, so that nodes lead equally many shards, as far as the
/// placement of the voters allows.
#[must_use]
pub fn preferred_leaders(placement: &Placement) -> BTreeMap<ShardId, NodeId> {
    let voters = placement
        .shards
        .iter()
        .map(|(shard, voters)| (*shard, voters.iter().copied().collect()));
    let spread = leaders(voters.collect(), &BTreeMap::new());
    leader_of_each(spread.held).collect()
}

/// Spreads leaders over the candidates of each shard with as few changes of the `present` ones as
/// that takes. A shard without candidates gets no leader.
///
/// The data shards are spread first: the meta shard is nearly idle, so a node that led only that would be too.
fn leaders(
    candidates: BTreeMap<ShardId, BTreeSet<NodeId>>,
    present: &BTreeMap<ShardId, NodeId>,
) -> Settled {
    let nodes: BTreeSet<NodeId> = candidates.values().flatten().copied().collect();
    let zones = Zones::new(nodes.iter().map(|node| (*node, "")));
    let items = candidates.into_iter().map(|(shard, allowed)| {
        let leader = present
            .get(&shard)
            .filter(|leader| allowed.contains(leader));
        let item = Item {
            want: 1,
            held: leader.into_iter().copied().collect(),
            pinned: BTreeSet::new(),
            allowed: Some(allowed),
        };
        (shard, item)
    });
    let mut items: BTreeMap<_, _> = items.collect();
    let mut data = items.clone();
    data.remove(&ShardId::META);
    let mut first = Spread::new(zones.clone(), &nodes, &nodes, data).settled();
    for (shard, held) in first.held {
        items.entry(shard).or_default().held = held;
    }
    let mut all = Spread::new(zones, &nodes, &nodes, items).settled();
    first.order.append(&mut all.order);
    Settled {
        held: all.held,
        order: first.order,
    }
}

fn leader_of_each(
    held: BTreeMap<ShardId, BTreeSet<NodeId>>,
) -> impl Iterator<Item = (ShardId, NodeId)> {
    let shards = held.into_iter();
    shards.filter_map(|(shard, leader)| Some((shard, leader.first().copied()?)))
}

#[cfg(test)]
mod tests;
