//! Stops all pods, for an image that cannot serve together with the old one.
//!
//! Invariant: its progress is read from the set and the pods alone, so another operator can finish it.

use crate::controllers::cluster::{
    observed::Observed,
    plan::{Action, Desired, RunState, Step, Waiting, volumes},
};

pub(super) enum FullStop {
    /// It does not begin now, for this reason.
    Postponed(Step),
    /// The set is to have no replicas.
    UnderWay(Step),
    /// No old pod is left, and none can come.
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
    if observed.pods.is_empty() && set.is_none_or(|set| set.replicas == 0 && set.is_current) {
        return FullStop::Complete;
    }
    if set.is_some_and(|set| set.replicas == 0) {
        return FullStop::UnderWay(waiting);
    }
    if let Some(refusal) = volumes::lost_by_stopping(observed) {
        return FullStop::Postponed(Step::Refuse(refusal));
    }
    // A pod whose machine is away never confirms that it has stopped, and the cluster would stay down.
    match observed.pods.iter().find(|(_, pod)| pod.away.is_some()) {
        Some((ordinal, _)) => {
            FullStop::Postponed(Step::Wait(Waiting::PodsStarting(vec![*ordinal])))
        }
        None => FullStop::UnderWay(Step::Act(Action::StopAll(desired.image.clone()))),
    }
}
