//! Where the replicas should be, given where they are.
//!
//! Invariants: replicas that must not move now stay in the target, so every difference from the
//! present placement is a permitted move. Among the placements that are as even as zones and machines allow,
//! the target is the stored layout, or else one that takes few moves.

use std::collections::{BTreeMap, BTreeSet};

use super::{Observed, Penalty, ShardView};
use crate::{
    meta::{
        placement::{
            spread::{Item, Settled, Spread},
            zones::Zones,
        },
        record::Lifecycle,
    },
    types::id::{NodeId, ShardId},
};

/// The nodes that each shard's replicas should be on. A node with a fault keeps what it has, and gets only what no
/// other node can take.
pub(super) fn target(observed: &Observed) -> Settled {
    let items = observed.shards.iter();
    let mut items: BTreeMap<ShardId, Item> = items
        .map(|(shard, view)| (*shard, item(observed, *shard, view)))
        .collect();
    let is_sound = |node: NodeId| observed.penalty(node) <= Penalty::AVOIDS;
    let has_layout = observed.layout.nodes == observed.layout_nodes();
    if has_layout {
        for (shard, voters) in &observed.layout.shards {
            if let Some(item) = items.get_mut(shard) {
                steer(item, voters, |node| {
                    observed.may_receive(node) && is_sound(node)
                });
            }
        }
    }
    // Loads are uneven on the way to a layout. Evening them out would undo its moves.
    let settle = if has_layout {
        Spread::completed
    } else {
        Spread::settled
    };
    if observed.nodes.keys().copied().all(is_sound) {
        return settle(spread(observed, items, |_| true));
    }
    let mut first = settle(spread(observed, items.clone(), is_sound));
    for (shard, item) in &mut items {
        item.held = first.held.remove(shard).unwrap_or_default();
        item.pinned.clone_from(&item.held);
    }
    let mut rest = settle(spread(observed, items, |_| true));
    first.order.append(&mut rest.order);
    Settled {
        held: rest.held,
        order: first.order,
    }
}

/// Sends a shard to its voters in the layout, if it can go all the way now.
fn steer(item: &mut Item, voters: &BTreeSet<NodeId>, receives: impl Fn(NodeId) -> bool) {
    if voters.len() == item.want
        && item.pinned.is_subset(voters)
        && voters.difference(&item.held).copied().all(receives)
    {
        item.held.clone_from(voters);
        item.pinned.clone_from(voters);
    }
}

fn spread(
    observed: &Observed,
    items: BTreeMap<ShardId, Item>,
    receives: impl Fn(NodeId) -> bool,
) -> Spread {
    let nodes = observed.nodes.iter();
    let zones = Zones::with_machines(nodes.map(|(node, state)| (*node, state.domains())));
    let active = |node: &NodeId| observed.lifecycle(*node) == Lifecycle::Active;
    let members: BTreeSet<_> = observed.nodes.keys().copied().filter(active).collect();
    let receivers = members.iter().copied();
    let receivers = receivers
        .filter(|node| observed.may_receive(*node) && receives(*node))
        .collect();
    Spread::new(zones, &members, &receivers, items)
}

fn item(observed: &Observed, shard: ShardId, view: &ShardView) -> Item {
    let mut item = Item::new(view.voters.len());
    item.held.clone_from(&view.voters);
    if view.joint || observed.standing(shard, view).is_err() {
        item.pinned.clone_from(&item.held);
        return item;
    }
    // Replacing these makes the shard safer, whatever the state of the others.
    let away = |node: &NodeId| match observed.lifecycle(*node) {
        Lifecycle::Lost => true,
        Lifecycle::Draining => !observed.is_healthy(view, *node),
        Lifecycle::Active => false,
    };
    item.held.retain(|node| !away(node));
    let whole = item
        .held
        .iter()
        .all(|node| observed.is_healthy(view, *node));
    if whole {
        item.held
            .retain(|node| observed.lifecycle(*node) == Lifecycle::Active);
    } else {
        item.pinned.clone_from(&item.held);
    }
    if whole || item.held.len() < view.voters.len() {
        item.want = observed.desired_voters(shard);
    }
    // Unfinished moves are completed: the learner has its place, and another voter gives one up.
    let learner = view
        .learners
        .iter()
        .find(|node| observed.may_receive(**node));
    if let Some(learner) = learner {
        item.held.insert(*learner);
        item.pinned.insert(*learner);
    }
    item
}
