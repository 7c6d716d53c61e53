//! The next step of one shard on its way to the target.
//!
//! Invariant: an unfinished step is finished or given up before another one starts, and each step
//! alone keeps the shard as safe as it was.

use std::collections::{BTreeMap, BTreeSet};

use super::{NodeState, Observed, Obstacle, Penalty, ShardView, Step, observed::majority};
use crate::{
    meta::record::Lifecycle,
    types::id::{NodeId, ShardId},
};

/// What a new move is for; the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// A replica is lost.
    Lost,
    /// A node has to be emptied.
    Draining,
    /// Voters are missing.
    Missing,
    /// The load of the nodes is uneven.
    Uneven,
}

/// What a shard does next.
pub(super) enum Next {
    /// Nothing: everything is in place.
    Settled,
    /// It hands its leadership over, because the leader's node has to be emptied.
    Handover(Step),
    /// It continues an unfinished move.
    Continue(Step),
    /// It would start a move.
    Begin(Urgency, Step),
    /// It waits.
    Wait(Obstacle),
    /// It has started a move that is stalled, but could be given up.
    Stalled {
        /// How to give it up.
        give_up: Step,
        /// What it waits for.
        obstacle: Obstacle,
    },
}

/// Advances shard after shard.
pub(super) struct Advance<'a> {
    observed: &'a Observed,
    target: BTreeMap<ShardId, BTreeSet<NodeId>>,
    /// How many shards each node leads, when the handovers so far are done.
    leads: BTreeMap<NodeId, usize>,
}

impl<'a> Advance<'a> {
    pub(super) fn new(observed: &'a Observed, target: BTreeMap<ShardId, BTreeSet<NodeId>>) -> Self {
        let mut leads = BTreeMap::new();
        for leader in observed.shards.values().filter_map(|view| view.leader) {
            *leads.entry(leader).or_default() += 1;
        }
        Self {
            observed,
            target,
            leads,
        }
    }

    pub(super) fn next(&mut self, shard: ShardId, view: &ShardView) -> Next {
        let leader = match self.observed.standing(shard, view) {
            Ok(leader) => leader,
            Err(obstacle) => return Next::Wait(obstacle),
        };
        if view.joint {
            return Next::Continue(Step::FinishJoint { shard });
        }
        if self.observed.lifecycle(leader) == Lifecycle::Draining
            && let Some(to) = self.successor(view, leader)
        {
            return Next::Handover(Step::TransferLeader { shard, to });
        }
        let target = self.target.remove(&shard).unwrap_or_default();
        let mut learners = view.learners.iter().copied();
        if let Some(node) = learners.find(|node| !target.contains(node)) {
            return Next::Continue(Step::RemoveReplica { shard, node });
        }
        match view.learners.first() {
            Some(learner) => self.finish(shard, view, &target, leader, *learner),
            None => self.begin(shard, view, &target, leader),
        }
    }

    /// Continues with a learner.
    fn finish(
        &mut self,
        shard: ShardId,
        view: &ShardView,
        target: &BTreeSet<NodeId>,
        leader: NodeId,
        learner: NodeId,
    ) -> Next {
        if !self.observed.is_healthy(view, learner) {
            return Next::Wait(Obstacle::CatchingUp {
                shard,
                node: learner,
            });
        }
        let removed = self.removal(view, target, Some(learner));
        let missing = view.voters.len() < self.observed.desired_voters(shard);
        if (removed.is_none() && !missing) || !self.is_safe(view, Some(learner), removed) {
            return Next::Stalled {
                give_up: Step::RemoveReplica {
                    shard,
                    node: learner,
                },
                obstacle: self.voter_away(shard, view, learner),
            };
        }
        match removed {
            None => Next::Continue(Step::Promote {
                shard,
                node: learner,
            }),
            Some(remove) => Next::Continue(self.without_leading(shard, view, leader, remove, {
                Step::PromoteAndRemove {
                    shard,
                    add: learner,
                    remove,
                }
            })),
        }
    }

    /// Begins a move, if one is needed.
    fn begin(
        &mut self,
        shard: ShardId,
        view: &ShardView,
        target: &BTreeSet<NodeId>,
        leader: NodeId,
    ) -> Next {
        let added = target.difference(&view.voters).copied();
        let added = added.min_by_key(|node| {
            let removed = self.removal(view, target, Some(*node));
            (
                self.company(view, *node, removed),
                removed == Some(leader),
                *node,
            )
        });
        let added = added.or_else(|| self.substitute(shard, view, target));
        let removed = self.removal(view, target, added);
        if let Some(node) = added {
            let step = Step::AddLearner { shard, node };
            return self.begin_if_safe(shard, view, added, removed, step);
        }
        let Some(node) = removed else {
            let mut voters = view.voters.iter().copied();
            let away = voters.find(|node| !self.observed.is_healthy(view, *node));
            let wait = |node| Next::Wait(Obstacle::VoterAway { shard, node });
            return away.map_or(Next::Settled, wait);
        };
        if view.voters.len() <= self.observed.desired_voters(shard) {
            return Next::Wait(Obstacle::NoNodeFree { shard, node });
        }
        let step = Step::RemoveReplica { shard, node };
        let step = self.without_leading(shard, view, leader, node, step);
        self.begin_if_safe(shard, view, added, removed, step)
    }

    /// A node for a lost replica that the target has no place for, because the nodes of the right zone or machine do
    /// not answer. They may be gone too, and a crowded replica is better than none.
    fn substitute(
        &self,
        shard: ShardId,
        view: &ShardView,
        target: &BTreeSet<NodeId>,
    ) -> Option<NodeId> {
        let observed = self.observed;
        let lost = self.removal(view, target, None)?;
        if observed.lifecycle(lost) != Lifecycle::Lost
            || view.voters.len() > observed.desired_voters(shard)
        {
            return None;
        }
        let nodes = observed.nodes.keys().copied();
        let free = nodes.filter(|node| observed.may_receive(*node) && !view.voters.contains(node));
        free.min_by_key(|node| {
            let views = observed.shards.values();
            let load = views.filter(|it| it.voters.contains(node)).count();
            let has_fault = observed.penalty(*node) > Penalty::AVOIDS;
            let company = self.company(view, *node, Some(lost));
            (has_fault, company, load, *node)
        })
    }

    fn begin_if_safe(
        &self,
        shard: ShardId,
        view: &ShardView,
        added: Option<NodeId>,
        removed: Option<NodeId>,
        step: Step,
    ) -> Next {
        if !self.is_safe(view, added, removed) {
            let otherwise = added.or(removed).unwrap_or_default();
            return Next::Wait(self.voter_away(shard, view, otherwise));
        }
        let urgency = match removed.map(|node| self.observed.lifecycle(node)) {
            Some(Lifecycle::Lost) => Urgency::Lost,
            Some(Lifecycle::Draining) => Urgency::Draining,
            Some(Lifecycle::Active) => Urgency::Uneven,
            None => Urgency::Missing,
        };
        Next::Begin(urgency, step)
    }

    /// The voter to remove next: a lost one, then a draining one, then one in the zone or on the
    /// machine of the new node. The leader goes last, so that a shard that moves as a whole hands over once.
    fn removal(
        &self,
        view: &ShardView,
        target: &BTreeSet<NodeId>,
        added: Option<NodeId>,
    ) -> Option<NodeId> {
        view.voters.difference(target).copied().min_by_key(|node| {
            let company = added.map(|added| self.company(view, added, Some(*node)));
            let leads = view.leader == Some(*node);
            (self.observed.lifecycle(*node), company, leads, *node)
        })
    }

    /// How many voters will share the new node's zone, and how many its machine, once the other one is removed.
    fn company(&self, view: &ShardView, added: NodeId, removed: Option<NodeId>) -> (usize, usize) {
        let nodes = &self.observed.nodes;
        let (zone, machine) = nodes.get(&added).map_or(("", ""), NodeState::domains);
        let stay = view.voters.iter().filter(|node| Some(**node) != removed);
        let mut company = (0, 0);
        for other in stay.filter_map(|node| nodes.get(node)) {
            company.0 += usize::from(!zone.is_empty() && other.zone == zone);
            company.1 += usize::from(!machine.is_empty() && other.machine == machine);
        }
        company
    }

    /// True if the shard can lose a minority of its voters after the change, or at least more of
    /// them than before. For the removal of a lost voter as many as before are enough, because with
    /// two lost voters only the second removal gains anything. The new voter will have caught up by
    /// then.
    fn is_safe(&self, view: &ShardView, added: Option<NodeId>, removed: Option<NodeId>) -> bool {
        let healthy = |node: &&NodeId| self.observed.is_healthy(view, **node);
        let stay = view.voters.iter().filter(|node| Some(**node) != removed);
        let came = usize::from(added.is_some());
        let voters_after = stay.clone().count() + came;
        let healthy_after = stay.filter(healthy).count() + came;
        // How many more healthy voters there are than a majority, each time plus both majorities.
        let after = healthy_after + majority(view.voters.len());
        let before = view.voters.iter().filter(healthy).count() + majority(voters_after);
        let lost = removed.is_some_and(|node| self.observed.lifecycle(node) == Lifecycle::Lost);
        healthy_after == voters_after || after > before || (lost && after == before)
    }

    /// The step itself; or first a hand-over, if the voter to remove leads and another one can.
    fn without_leading(
        &mut self,
        shard: ShardId,
        view: &ShardView,
        leader: NodeId,
        removed: NodeId,
        step: Step,
    ) -> Step {
        if leader != removed {
            return step;
        }
        let to = self.successor(view, leader);
        to.map_or(step, |to| Step::TransferLeader { shard, to })
    }

    /// The healthiest voter that could take over; of several, the one that leads the fewest shards.
    fn successor(&mut self, view: &ShardView, leader: NodeId) -> Option<NodeId> {
        let others = self
            .observed
            .successors(view)
            .filter(|node| *node != leader);
        let to = others.min_by_key(|node| {
            let leads = self.leads.get(node).copied();
            (self.observed.penalty(*node), leads, *node)
        })?;
        *self.leads.entry(to).or_default() += 1;
        if let Some(count) = self.leads.get_mut(&leader) {
            *count = count.saturating_sub(1);
        }
        Some(to)
    }

    /// Names a voter that makes the change unsafe by being away.
    fn voter_away(&self, shard: ShardId, view: &ShardView, otherwise: NodeId) -> Obstacle {
        let mut voters = view.voters.iter();
        let away = voters.find(|node| !self.observed.is_healthy(view, **node));
        Obstacle::VoterAway {
            shard,
            node: away.copied().unwrap_or(otherwise),
        }
    }
}
