//! Volumes that would go with their pods, and those of others that pods would take.
//!
//! Invariants: Kubernetes keeps a claim that somebody has deleted as long as a pod uses it. So such a
//! pod is taken away only while a majority has its data elsewhere: deleting a claim by mistake costs
//! a copy, and never the last one. A StatefulSet gives a pod whatever claim has the right name. So no
//! pod is added whose claim is another application's, and no volume is discarded that was last served
//! by another cluster's node. Only a person deletes that; what comes after, the operator does.

use std::ops::RangeBounds;

use super::{Action, Refusal, Step};
use crate::controllers::cluster::observed::{Observed, Ordinal, PodPhase};

/// True if a pod is the last thing that keeps its volume.
fn goes_with(observed: &Observed, ordinal: Ordinal) -> bool {
    let claim = observed.claims.get(&ordinal);
    claim.is_some_and(|claim| claim.is_terminating && claim.capacity_bytes > 0)
}

/// Why a pod may not be made anew: with it would go data that no majority has elsewhere. Where nobody answers, that
/// is true of any data.
pub(super) fn lost_with(observed: &Observed, ordinal: Ordinal) -> Option<Refusal> {
    let members = observed.members.as_ref();
    let is_needed = || members.is_none_or(|members| members.relies_on(ordinal));
    (goes_with(observed, ordinal) && is_needed()).then_some(Refusal::VolumeTerminating { ordinal })
}

/// Why the cluster may not be stopped: all its pods go then, on machines that are away as soon as those are back.
pub(super) fn lost_by_stopping(observed: &Observed) -> Option<Refusal> {
    let mut pods = observed.pods.iter();
    let found = pods.find(|(ordinal, pod)| {
        pod.phase != PodPhase::Terminating && goes_with(observed, **ordinal)
    });
    found.map(|(ordinal, _)| Refusal::VolumeTerminating { ordinal: *ordinal })
}

/// That one of these pods has, or would take, the volume of another application.
pub(super) fn foreign(observed: &Observed, pods: impl RangeBounds<Ordinal>) -> Option<Refusal> {
    let (ordinal, owner) = observed.foreign_claims.range(pods).next()?;
    Some(Refusal::ForeignVolume {
        ordinal: *ordinal,
        owner: owner.clone(),
    })
}

/// That a pod's volume is noted as another cluster's: of its node, which may be silent, nobody could tell. Whoever has
/// deleted the claim has decided.
pub(super) fn anothers(observed: &Observed, ordinal: Ordinal) -> Option<Refusal> {
    let claim = observed.claims.get(&ordinal)?;
    let (noted, pinned) = (claim.cluster.as_ref()?, observed.identity.id()?);
    let is_anothers = noted != pinned && !claim.is_terminating;
    is_anothers.then(|| Refusal::VolumeLeftOut {
        ordinal,
        claim: claim.name.clone(),
        noted: noted.clone(),
        pinned: pinned.clone(),
    })
}

/// Lets a step pass, unless it discards another cluster's volume.
pub(super) fn check(step: Step, observed: &Observed) -> Step {
    let Step::Act(Action::DiscardVolume { ordinal, .. }) = &step else {
        return step;
    };
    anothers(observed, *ordinal).map_or(step, Step::Refuse)
}
