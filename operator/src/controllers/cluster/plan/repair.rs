//! Replaces nodes that are gone.
//!
//! Invariant: a node is declared lost only if its volume is known to be gone (another node has its
//! name) or its machine was away for the configured time; only while every shard has a majority
//! without it; and never two at once. A pod that does not start on an existing machine, for
//! whatever reason, is not gone, because its data is there. A lost node stays lost, and its volume
//! is discarded, unless it has come back while another one is away and its vote is needed: then it
//! is reinstated, and nothing is discarded.
//!
//! A claim that is being deleted stays as long as a pod uses it, and a pod as long as its machine says
//! nothing. So a deletion that was begun, by an operator that died or by a person, is finished like any
//! other: by taking the pod away.

use super::{Action, Desired, Refusal, Situation, Step, Waiting, stuck};
use crate::controllers::cluster::observed::{Lifecycle, Member, Observed, PodPhase};

/// A pod that waits for a volume which does not exist: only a new pod gets a new one.
pub(super) fn release_without_volume(observed: &Observed) -> Option<Action> {
    let mut pods = observed
        .pods
        .iter()
        .filter(|(ordinal, _)| !observed.claims.contains_key(ordinal))
        .filter(|(ordinal, _)| !observed.foreign_claims.contains_key(ordinal));
    pods.find_map(|(ordinal, pod)| match pod.phase {
        PodPhase::NotReady | PodPhase::Unschedulable(_) | PodPhase::Stuck(_) => {
            Some(Action::ReleasePod {
                ordinal: *ordinal,
                uid: pod.uid.clone(),
                version: pod.version.clone(),
            })
        }
        PodPhase::Ready | PodPhase::Impaired(_) | PodPhase::Terminating => None,
    })
}

/// Says what helps a pod that its volume keeps from being scheduled: no change of the spec may.
pub(super) fn explain(step: Step, desired: &Desired, observed: &Observed) -> Step {
    let Step::Refuse(Refusal::PodStuck { ordinal, why }) = &step else {
        return step;
    };
    let (ordinal, why) = (*ordinal, why.trim_end_matches('.').to_owned());
    let pod = observed.pods.get(&ordinal);
    let pod = pod.filter(|pod| matches!(pod.phase, PodPhase::Unschedulable(_)));
    let claim = observed.claims.get(&ordinal);
    let Some((pod, claim)) = pod.zip(claim.filter(|claim| claim.capacity_bytes > 0)) else {
        return step;
    };
    let members = observed.members.as_ref();
    let is_spared = members.is_some_and(|members| !members.relies_on(ordinal));
    // A pod without a machine does not hold its claim, and is then released for lack of one.
    let by_hand = format!(
        "run `kubectl delete pvc {} --wait=false`, and the node is rebuilt elsewhere",
        claim.name
    );
    let remedy = match (pod.away, is_spared) {
        (None, false) => return step,
        (None, true) => {
            let why = format!(
                "{why}. If its volume ties it to a machine or zone that cannot take it, {by_hand}"
            );
            return Step::Refuse(Refusal::PodStuck { ordinal, why });
        }
        (Some(_), false) => {
            "Bring that back: without this volume, a shard may have no majority".to_owned()
        }
        (Some(_), true) if desired.replace_after.is_some() => {
            format!(
                "The operator gives the volume up after spec.replaceLostNodesAfter. To do so now, {by_hand}"
            )
        }
        (Some(_), true) => {
            format!("The spec lets the operator give up no volume. Bring that back, or {by_hand}")
        }
    };
    Step::Refuse(Refusal::VolumeAway { ordinal, remedy })
}

impl Situation<'_> {
    /// The next step for members that are gone, if there are any.
    pub(super) fn repair(&self) -> Option<Step> {
        let mut lost = self.members.nodes.iter().filter(|(_, member)| {
            // Those beyond the set's last pod are on their way out in order.
            let beyond = member
                .ordinal
                .is_some_and(|ordinal| ordinal >= self.set.replicas);
            member.lifecycle == Lifecycle::Lost && !beyond
        });
        if let Some((id, member)) = lost.next() {
            let step = self.replace_lost(*id, member);
            return match step {
                Step::Wait(_) => self.never_joined().or(Some(step)),
                Step::Act(_) | Step::Refuse(_) | Step::Done => Some(step),
            };
        }
        let mut refused = None;
        for (id, member) in &self.members.nodes {
            if !self.is_gone(*id, member) {
                continue;
            }
            let name = member.name.clone();
            if let Some(shard) = self.endangered_by(*id) {
                refused = Some(Refusal::WouldLoseMajority { name, shard });
            } else {
                // The volume is marked first, so that the empty one that takes its place is not mistaken for it.
                let volume = member.ordinal.filter(|_| !self.members.is_superseded(*id));
                return Some(Step::Act(Action::Replace {
                    node: *id,
                    name,
                    volume,
                }));
            }
        }
        self.never_joined().or(refused.map(Step::Refuse))
    }

    /// The volume of a pod that is no member, and whose machine has gone: nobody's data is on it, and as
    /// long as it exists the pod cannot run elsewhere. A pod that merely is not ready keeps its volume: a
    /// person may have left that out of a recovery. A member that a person has declared lost counts as none
    /// only while every shard has a majority without it. Whoever has deleted the claim waits for nothing more.
    fn never_joined(&self) -> Option<Step> {
        if !self.members.are_named() {
            return None;
        }
        let mut pods = self.observed.pods.range(..self.set.replicas);
        pods.find_map(|(ordinal, pod)| {
            match &pod.phase {
                PodPhase::Unschedulable(_) | PodPhase::Terminating => {}
                PodPhase::Ready
                | PodPhase::Impaired(_)
                | PodPhase::NotReady
                | PodPhase::Stuck(_) => return None,
            }
            let away = pod.away?;
            let member = self.members.of(*ordinal);
            let is_nobody = member.is_none_or(|(id, member)| {
                member.lifecycle == Lifecycle::Lost
                    && !member.is_reachable
                    && self.endangered_by(id).is_none()
            });
            // Where there is no volume yet, nothing keeps the pod where it is.
            let claim = self.observed.claims.get(ordinal);
            let claim = claim.filter(|claim| claim.capacity_bytes > 0)?;
            let limit = self.desired.replace_after;
            let is_given_up = claim.is_terminating || limit.is_some_and(|limit| away >= limit);
            (is_given_up && is_nobody).then(|| {
                Step::Act(Action::DiscardVolume {
                    ordinal: *ordinal,
                    claim_uid: claim.uid.clone(),
                    pod_uid: Some(pod.uid.clone()),
                })
            })
        })
    }

    /// Has an active or draining member to be declared lost?
    fn is_gone(&self, id: u64, member: &Member) -> bool {
        if member.lifecycle == Lifecycle::Lost || member.is_reachable {
            return false;
        }
        if self.members.is_superseded(id) {
            return true;
        }
        let pod = member
            .ordinal
            .and_then(|ordinal| self.observed.pods.get(&ordinal));
        let away = pod.and_then(|pod| pod.away);
        match (away, self.desired.replace_after) {
            (Some(away), Some(limit)) => away >= limit,
            (None, _) | (_, None) => false,
        }
    }

    /// A member that was declared lost: first its volume goes, so that another one can take its place;
    /// then, when its replicas are elsewhere, it leaves.
    fn replace_lost(&self, id: u64, member: &Member) -> Step {
        let ordinal = member.ordinal;
        let claim =
            ordinal.and_then(|ordinal| Some((ordinal, self.observed.claims.get(&ordinal)?)));
        let pod = ordinal.and_then(|ordinal| self.observed.pods.get(&ordinal));
        if let Some((ordinal, claim)) = claim
            && (!claim.is_terminating || pod.is_some())
            && !self.members.is_superseded(id)
            && (claim.node_id == Some(id) || member.is_reachable)
        {
            // That there was a majority without it when it was declared lost does not say that there is one
            // now. One that answers has all of its data, and is a voter until its replicas are elsewhere.
            if let Some(shard) = self.endangered_by(id) {
                let name = member.name.clone();
                return if member.is_reachable {
                    Step::Act(Action::Reinstate { node: id, name })
                } else {
                    Step::Refuse(Refusal::WouldLoseMajority { name, shard })
                };
            }
            let is_away = pod.is_some_and(|pod| pod.away.is_some());
            if member.is_reachable || member.placed == 0 || is_away {
                return Step::Act(Action::DiscardVolume {
                    ordinal,
                    claim_uid: claim.uid.clone(),
                    pod_uid: pod.map(|pod| pod.uid.clone()),
                });
            }
            // Its machine is there again: its data may be needed, until it answers and is seen not to be.
            if let Some(refusal) = stuck(self.observed) {
                return Step::Refuse(refusal);
            }
        }
        let name = member.name.clone();
        if member.placed == 0 {
            return Step::Act(Action::Remove { node: id, name });
        }
        Step::Wait(Waiting::Replacing {
            name,
            replicas: member.placed,
        })
    }
}
