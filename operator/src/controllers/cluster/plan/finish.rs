//! Cleans up after a scale-down: nodes without a pod, and their volumes.
//!
//! Invariant: a volume is deleted only when its node is empty and its pod is gone, and before that
//! node leaves the cluster: an orphaned volume would start a node that can never join. All this
//! happens before another pod may take the same ordinal. A pod whose machine was away for the
//! configured time goes with its volume, because nobody else would ever take it away.

use super::{Action, Situation, Step, Waiting};
use crate::controllers::cluster::observed::{Lifecycle, Ordinal, Pod};

impl Situation<'_> {
    /// The next step for what is beyond the set, if there is anything.
    pub(super) fn finish_shrink(&self) -> Option<Step> {
        let beyond = self.set.replicas..;
        if let Some((ordinal, pod)) = self.observed.pods.range(beyond.clone()).next() {
            let leaving = Step::Wait(Waiting::PodLeaving(*ordinal));
            return Some(self.abandon(*ordinal, pod).unwrap_or(leaving));
        }
        let mut members = self.members.nodes.iter();
        let member = members.find_map(|(id, member)| {
            let ordinal = member.ordinal.filter(|ordinal| beyond.contains(ordinal))?;
            Some((*id, member, ordinal))
        });
        let Some((node, member, ordinal)) = member else {
            let mut claims = self.observed.claims.range(beyond);
            return claims.find_map(|(ordinal, _)| self.discard(*ordinal));
        };
        Some(match member.lifecycle {
            Lifecycle::Active => Step::Act(Action::Drain { node, ordinal }),
            Lifecycle::Draining | Lifecycle::Lost if member.placed == 0 => {
                let name = member.name.clone();
                self.discard(ordinal)
                    .unwrap_or(Step::Act(Action::Remove { node, name }))
            }
            Lifecycle::Draining | Lifecycle::Lost => Step::Wait(Waiting::Draining {
                ordinal,
                replicas: member.placed,
                obstacles: self.members.obstacles.clone(),
            }),
        })
    }

    /// A pod that cannot stop, because its machine is away, and whose node is empty.
    fn abandon(&self, ordinal: Ordinal, pod: &Pod) -> Option<Step> {
        let is_away = pod.away? >= self.desired.replace_after?;
        let is_empty = match self.members.of(ordinal) {
            Some((_, member)) => {
                member.lifecycle != Lifecycle::Active && !member.is_reachable && member.placed == 0
            }
            None => self.members.are_named(),
        };
        let claim = self.observed.claims.get(&ordinal)?;
        (is_away && is_empty).then(|| {
            Step::Act(Action::DiscardVolume {
                ordinal,
                claim_uid: claim.uid.clone(),
                pod_uid: Some(pod.uid.clone()),
            })
        })
    }

    /// The volume of a pod that is gone.
    fn discard(&self, ordinal: Ordinal) -> Option<Step> {
        let claim = self
            .observed
            .claims
            .get(&ordinal)
            .filter(|claim| !claim.is_terminating)?;
        Some(Step::Act(Action::DiscardVolume {
            ordinal,
            claim_uid: claim.uid.clone(),
            pod_uid: None,
        }))
    }
}
