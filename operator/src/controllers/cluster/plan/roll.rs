//! Rolls out new templates.
//!
//! Invariant: serving pods are replaced one at a time, and only while every shard has all its
//! voters, up to date, a majority without this pod, and voters that reach each other, because any
//! of them may lead next. Pods that serve nobody come first, and the one that leads most comes
//! last. A shard with a single replica cannot be rolled without a gap; that was its user's choice.
//!
//! A roll also waits while nodes move anything, leadership included. They spread leadership that
//! has been uneven for some seconds, as it is after every restart, and could give some to a node
//! that has just handed its own over and is about to stop. Once it is even, the hand-over starts
//! those seconds anew. Moves that the nodes cannot finish are no reason to wait, because they do
//! not spread leadership then. With `skipChecks`, only the majority counts.

use std::cmp::Reverse;

use super::{Action, Admission, Refusal, Situation, Step, Waiting, impaired, volumes};
use crate::controllers::cluster::observed::{Observed, Ordinal, Pod, PodPhase, Set};

fn is_outdated(set: &Set, pod: &Pod) -> bool {
    set.is_current && pod.revision != set.revision
}

/// The outdated pods whose nodes do not serve, as far as Kubernetes can tell. Of a machine that is away it can tell
/// nothing: nodes go on serving there, and stop when it comes back if their pods were deleted meanwhile.
fn idle<'a>(set: &'a Set, observed: &'a Observed) -> impl Iterator<Item = (Ordinal, &'a Pod)> {
    let outdated = observed
        .pods
        .iter()
        .filter(|(_, pod)| is_outdated(set, pod));
    let idle = outdated.filter(|(_, pod)| match pod.phase {
        PodPhase::Stuck(_) | PodPhase::Unschedulable(_) | PodPhase::NotReady => pod.away.is_none(),
        PodPhase::Ready | PodPhase::Impaired(_) | PodPhase::Terminating => false,
    });
    idle.map(|(ordinal, pod)| (*ordinal, pod))
}

/// An outdated pod whose node does not serve: another template may be what it lacks. Not one that the
/// members still reach, if they need its vote, or while another pod is about to stop.
pub(super) fn release_outdated(
    set: &Set,
    observed: &Observed,
    admission: &Admission,
) -> Option<Action> {
    let mut pods = observed.pods.values();
    let is_one_stopping = pods.any(|pod| pod.phase == PodPhase::Terminating);
    let is_needed = |ordinal: Ordinal| {
        let members = observed.members.as_ref();
        members.is_some_and(|members| {
            members.reaches(ordinal) && (is_one_stopping || members.relies_on(ordinal))
        })
    };
    let mut free = idle(set, observed).filter(|(ordinal, pod)| {
        !admission.is_stranded(pod)
            && !is_needed(*ordinal)
            && volumes::lost_with(observed, *ordinal).is_none()
    });
    let (ordinal, pod) = free.next()?;
    Some(Action::ReleasePod {
        ordinal,
        uid: pod.uid.clone(),
        version: pod.version.clone(),
    })
}

/// Why an outdated pod that does not serve is kept all the same.
pub(super) fn held_back(set: &Set, observed: &Observed) -> Option<Refusal> {
    idle(set, observed).find_map(|(ordinal, _)| volumes::lost_with(observed, ordinal))
}

impl Situation<'_> {
    /// The next serving pod to be made anew; all nodes are known to serve.
    pub(super) fn roll_serving(&self) -> Option<Step> {
        let outdated = self
            .observed
            .pods
            .iter()
            .filter(|(_, pod)| is_outdated(self.set, pod));
        let candidates = outdated.filter_map(|(ordinal, pod)| {
            let (id, member) = self.members.of(*ordinal)?;
            let is_ready = pod.phase == PodPhase::Ready;
            Some((is_ready, member.led, Reverse(*ordinal), id, pod))
        });
        let Some((is_ready, _, Reverse(ordinal), node, pod)) =
            candidates.min_by_key(|(is_ready, led, ordinal, _, _)| (*is_ready, *led, *ordinal))
        else {
            return (!self.set.is_current).then_some(Step::Wait(Waiting::TemplateUnseen));
        };
        // A template with which something does not start goes no further.
        if let Some(refusal) = impaired(self.observed).filter(|_| is_ready) {
            return Some(Step::Refuse(refusal));
        }
        let is_careful = !self.desired.skips_checks;
        let damaged = self.members.shards.iter().find(|shard| {
            let alone = self.desired.replication_factor == 1 && shard.voters() == 1;
            let survives =
                alone || !shard.is_voter(node) || self.members.survives_without(shard, node);
            (is_careful && !self.members.is_whole(shard)) || !survives
        });
        if let Some(shard) = damaged {
            return Some(Step::Wait(Waiting::CatchingUp(shard.id)));
        }
        if let Some(refusal) = volumes::lost_with(self.observed, ordinal) {
            return Some(Step::Refuse(refusal));
        }
        if let Some((from, to)) = self.members.unheard.clone().filter(|_| is_careful) {
            return Some(Step::Wait(Waiting::Unheard { from, to }));
        }
        if is_careful && !self.members.is_settled && self.members.obstacles.is_empty() {
            return Some(Step::Wait(Waiting::Balancing(Vec::new())));
        }
        let has_begun = self
            .observed
            .pods
            .values()
            .any(|pod| !is_outdated(self.set, pod));
        if has_begun && self.observed.steady < self.desired.roll_delay {
            return Some(Step::Wait(Waiting::RolloutDelay));
        }
        Some(Step::Act(Action::RestartPod {
            ordinal,
            uid: pod.uid.clone(),
            node,
            is_ready,
        }))
    }
}
