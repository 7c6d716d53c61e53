//! Stops all pods, for an image that cannot serve together with the old one.
//!
//! Invariant: its progress is read from the set and the pods alone, so another operator can finish it.

use super::Obstacle;
use crate::controllers::cluster::{
    observed::{Observed, Pod, PodPhase},
    plan::{Action, Desired, Refusal, RunState, Step, Waiting, volumes},
};

pub(super) enum FullStop {
    /// It does not begin now, for this reason.
    Postponed(Step),
    /// The set is to have no replicas.
    UnderWay(Step),
    /// No old node serves, and no old pod can come.
    Complete,
}

/// How far a full stop has come.
pub(super) fn full_stop(desired: &Desired, observed: &Observed) -> FullStop {
    let set = observed.set.as_ref();
    let waiting = Step::Wait(Waiting::FullStop(observed.pods.keys().copied().collect()));
    // While the cluster stays stopped nothing is migrated, so its owner can still go back.
    if desired.state != RunState::Running || set.is_some_and(|set| set.is_terminating) {
        return FullStop::Postponed(waiting);
    }
    // Until its controller has seen that it has no replicas, a set may still make an old pod.
    if have_stopped(observed) && set.is_none_or(|set| set.replicas == 0 && set.is_current) {
        return FullStop::Complete;
    }
    if set.is_some_and(|set| set.replicas == 0) {
        return FullStop::UnderWay(waiting);
    }
    if let Some(refusal) = volumes::lost_by_stopping(observed) {
        return FullStop::Postponed(Step::Refuse(refusal));
    }
    // A pod whose machine is away would not start, and the others would wait for it.
    match observed.pods.iter().find(|(_, pod)| pod.away.is_some()) {
        Some((ordinal, _)) => FullStop::Postponed(Step::Refuse(Refusal::Image(
            Obstacle::MachineAway(*ordinal),
        ))),
        None => FullStop::UnderWay(Step::Act(Action::StopAll(desired.image.clone()))),
    }
}

/// A pod that loses its machine during the stop never confirms it, and must not keep the cluster down. Should its node
/// still run, the new nodes wait for it, or shut it out.
fn have_stopped(observed: &Observed) -> bool {
    let is_lost = |pod: &Pod| pod.phase == PodPhase::Terminating && pod.away.is_some();
    observed.members.is_none() && observed.pods.values().all(is_lost)
}
