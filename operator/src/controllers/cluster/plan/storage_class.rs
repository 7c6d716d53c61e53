//! Moves a cluster to another storage class, node by node. A node moves to another machine in the same way.
//!
//! The StatefulSet is recreated with the new class, and gets one extra pod. Each node on an old volume is then drained,
//! loses its claim, and joins again on a new one. An ordinary scale-down removes the extra node.
//!
//! Invariant: a volume is deleted only when its node holds no replica, so no shard ever has fewer copies, and a class
//! that provides no volumes only leaves a pod pending. All progress is read from the claims.

use super::{Action, Desired, Move, Refusal, STUCK_AFTER, Situation, Step, Waiting, impaired};
use crate::{
    controllers::cluster::observed::{Claim, Lifecycle, Observed, Ordinal, Set},
    crd::v1alpha1::MAX_NODES,
};

/// Puts the wanted class into the template, and then replaces claims that never got a volume. Waits for no pod, because
/// none may ever have started.
pub(super) fn correct(desired: &Desired, observed: &Observed, set: &Set) -> Option<Action> {
    if set.storage_class != desired.storage_class {
        // A new set forgets which drain is ours, and gives every claim a pod. But a scale-down may be waiting for a volume.
        let lacks_volume = observed.claims.values().any(|claim| claim.is_blank);
        let is_shrinking =
            set.leaving.is_some() || observed.claims.range(set.replicas..).next().is_some();
        return (!is_shrinking || lacks_volume).then_some(Action::RecreateSet);
    }
    // A last pod that is about to be scaled away needs no volume.
    let staying = node_count(desired, observed).max(set.replicas.saturating_sub(1));
    let mut claims = observed.claims.range(..staying);
    claims.find_map(|(ordinal, claim)| {
        let pod = observed.pods.get(ordinal)?;
        // A restored claim names its cluster, and its data may be on the way.
        let is_unused = claim.is_blank && claim.cluster.is_none() && !claim.is_terminating;
        // Kubernetes fills in the default class, so only waiting tells whether a claim has that one.
        let is_wrong = claim.class != desired.storage_class
            && (desired.storage_class.is_some() || pod.troubled >= STUCK_AFTER);
        (is_unused && is_wrong && claim.predates_set).then(|| Action::DiscardVolume {
            ordinal: *ordinal,
            claim_uid: claim.uid.clone(),
            pod_uid: Some(pod.uid.clone()),
        })
    })
}

/// The pods whose volumes have to be replaced.
///
/// A claim that got another class although the template had the right one is somebody's choice, such as a webhook's.
/// Replacing it would never end.
pub(super) fn outdated(desired: &Desired, observed: &Observed) -> Vec<Ordinal> {
    let wanted = &desired.storage_class;
    let set = observed.set.as_ref();
    let is_in_template = wanted.is_some() && set.is_some_and(|set| set.storage_class == *wanted);
    let claims = observed.claims.iter().filter(|(ordinal, claim)| {
        let is_wrong = is_in_template && claim.class != *wanted && claim.predates_set;
        let is_moving = desired.moving == Some(Move::Node(**ordinal));
        ((is_wrong || is_moving) && **ordinal < desired.nodes)
            || (claim.is_retiring && claim.is_terminating)
    });
    claims.map(|(ordinal, _)| *ordinal).collect()
}

/// The wanted nodes, and an extra one while volumes are replaced.
pub(super) fn node_count(desired: &Desired, observed: &Observed) -> u32 {
    // A drained node takes no replicas: it leaves, and a new one comes.
    let spare = observed
        .members
        .as_ref()
        .and_then(|members| members.of(desired.nodes));
    let is_drained =
        spare.is_some_and(|(_, spare)| spare.lifecycle == Lifecycle::Draining && spare.placed == 0);
    let is_needed = desired.moving.is_some() || !outdated(desired, observed).is_empty();
    let extra = u32::from(!is_drained && is_needed);
    desired.nodes.saturating_add(extra).min(MAX_NODES)
}

/// Whether `initial_nodes` has to name pod 1 although the replication factor is 1. As the only initial node, pod 0 would
/// found a second cluster on an empty volume.
#[must_use]
pub fn needs_second_seed(desired: &Desired, observed: &Observed) -> bool {
    if desired.replication_factor > 1 {
        return false;
    }
    let members = observed.members.as_ref();
    let has_data = |claim: &Claim| claim.cluster.is_some() && !claim.is_blank;
    let answers = members.is_some_and(|members| members.reaches(0));
    let first = observed.claims.get(&0);
    let must_rejoin = first
        .is_none_or(|claim| claim.is_terminating || !(answers || has_data(claim)))
        && observed.claims.range(1..).any(|(_, claim)| has_data(claim));
    // Taking it out restarts the pods, so that waits until the cluster is down anyway.
    let (pod, set) = (observed.pods.get(&0), observed.set.as_ref());
    let is_up = members.is_some() || pod.is_some_and(|pod| pod.phase.serves());
    let is_in_template = set.is_some_and(|set| set.has_second_seed);
    let is_in_use = pod.map_or(is_in_template, |pod| pod.has_second_seed);
    must_rejoin || (is_up && (is_in_use || outdated(desired, observed).contains(&0)))
}

/// Adds what the scheduler does not say about a pod without a volume.
pub(super) fn explain(mut step: Step, desired: &Desired, observed: &Observed) -> Step {
    let Step::Refuse(Refusal::PodStuck { ordinal, why }) = &mut step else {
        return step;
    };
    let Some(claim) = observed.claims.get(ordinal).filter(|claim| claim.is_blank) else {
        return step;
    };
    let (name, class) = (&claim.name, claim.class.as_deref().unwrap_or("(default)"));
    let mut sentences = vec![
        why.trim_end_matches('.').to_owned(),
        format!(
            "Its claim {name} has no volume yet: check that `kubectl get storageclass` lists {class} (spec.storage.storageClassName), and that its provisioner runs"
        ),
    ];
    if claim.cluster.is_some() {
        sentences.push(
            "The claim was restored, so it is kept: restore it with another class, or delete it"
                .to_owned(),
        );
    }
    if *ordinal >= desired.nodes && !outdated(desired, observed).is_empty() {
        sentences.push("This extra pod is needed to move the volumes to that class".to_owned());
    }
    *why = sentences.join(". ");
    step
}

impl Situation<'_> {
    /// Cancels the drain of a node whose volume is wanted again, or whose room a scale-down may need.
    pub(super) fn keep_volume(&self) -> Option<Step> {
        let mut claims = self.observed.claims.range(..self.desired.nodes);
        claims.find_map(|(ordinal, claim)| {
            let (node, member) = self.members.of(*ordinal)?;
            let yields = self.set.replicas > self.desired.nodes && !claim.is_terminating;
            let is_kept = claim.is_retiring
                && (yields || !self.outdated_volumes.contains(ordinal))
                && member.lifecycle != Lifecycle::Lost;
            is_kept.then_some(Step::Act(Action::KeepVolume {
                node,
                ordinal: *ordinal,
            }))
        })
    }

    /// The next step for an outdated volume; all nodes are known to serve.
    pub(super) fn replace_volume(&self) -> Option<Step> {
        // New pods get the newest template, and one with which something does not start must not spread.
        if self.set.replicas < self.desired.nodes || impaired(self.observed).is_some() {
            return None;
        }
        let candidates = self.outdated_volumes.iter().rev().filter_map(|ordinal| {
            let (node, member) = self.members.of(*ordinal)?;
            Some((*ordinal, node, member))
        });
        let (ordinal, node, member) = candidates.min_by_key(|(_, _, member)| {
            (
                member.lifecycle == Lifecycle::Active,
                member.placed > 0,
                member.is_healthy(),
            )
        })?;
        if member.lifecycle == Lifecycle::Active {
            // Two drains could each wait for the other's room.
            let mut others = self.members.nodes.values();
            if others.any(|other| other.lifecycle != Lifecycle::Active && other.placed > 0) {
                return Some(Step::Wait(Waiting::Balancing(
                    self.members.obstacles.clone(),
                )));
            }
            return Some(if self.observed.steady < self.desired.roll_delay {
                Step::Wait(Waiting::RolloutDelay)
            } else {
                Step::Act(Action::RetireVolume {
                    node,
                    ordinal,
                    is_move: self.desired.moving == Some(Move::Node(ordinal)),
                })
            });
        }
        let replicas = member.placed.max(member.held);
        if replicas > 0 || self.members.shards.iter().any(|shard| shard.is_voter(node)) {
            return Some(Step::Wait(Waiting::Draining {
                ordinal,
                replicas,
                obstacles: self.members.obstacles.clone(),
            }));
        }
        let would_found = ordinal == 0 && !self.set.has_second_seed;
        if would_found || !self.set.is_current {
            return Some(Step::Wait(Waiting::TemplateUnseen));
        }
        Some(Step::Act(Action::DiscardVolume {
            ordinal,
            claim_uid: self.observed.claims.get(&ordinal)?.uid.clone(),
            pod_uid: self.observed.pods.get(&ordinal).map(|pod| pod.uid.clone()),
        }))
    }
}
