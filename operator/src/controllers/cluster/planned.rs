//! Tells planned work from faults, so that only faults make a cluster `Degraded`. Argo CD fails a sync when it sees that.
//!
//! Invariants: a pod's absence is planned only if the operator took it down or added it, and only until the pod is back,
//! has failed, or is overdue. This changes what is reported, never what is done.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use kube::runtime::reflector::ObjectRef;

use super::{
    certificates::{CertificateError, Renewed},
    memory::Memory,
    observed::{Lifecycle, Members, Observed, Ordinal, PodPhase, ProblemKind},
    plan::{Action, Plan, Refusal, STUCK_AFTER, Step, Waiting},
};
use crate::crd::v1alpha1::{ConditionKind, MAX_NODES, SyncCluster};

/// How long a pod may take to stop, start and catch up. One that Kubernetes cannot start is reported after
/// [`STUCK_AFTER`].
pub(super) const OVERDUE: Duration = Duration::from_secs(300);

/// Notes the pods that a plan is about to take down or add.
pub(super) fn note(
    memory: &Memory,
    cluster: &ObjectRef<SyncCluster>,
    plan: &Plan,
    observed: &Observed,
) {
    let before = observed.set.as_ref().map_or(0, |set| set.replicas);
    memory.plan_absence(
        cluster,
        before.min(plan.replicas)..before.max(plan.replicas),
    );
    if let Step::Act(
        Action::RestartPod { ordinal, .. }
        | Action::ReleasePod { ordinal, .. }
        | Action::DiscardVolume { ordinal, .. },
    ) = &plan.step
    {
        memory.plan_absence(cluster, [*ordinal]);
    }
}

/// See [`Observed::planned`].
pub(super) fn track(
    memory: &Memory,
    cluster: &SyncCluster,
    observed: &Observed,
) -> BTreeMap<Ordinal, Duration> {
    memory.count_planned(
        &ObjectRef::from_obj(cluster),
        inherited(cluster),
        |ordinal, time| is_under_way(observed, ordinal, time),
    )
}

/// The pods that the previous operator may have taken down: any, if it was at work and nothing was wrong.
fn inherited(cluster: &SyncCluster) -> Range<Ordinal> {
    let is_true = |kind: ConditionKind| {
        let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
        conditions.any(|found| found.kind == kind && found.status == "True")
    };
    let was_at_work = is_true(ConditionKind::Progressing) && !is_true(ConditionKind::Degraded);
    0..MAX_NODES * u32::from(was_at_work)
}

/// True if a pod has neither failed, nor left or come back as planned.
fn is_under_way(observed: &Observed, ordinal: Ordinal, time: Duration) -> bool {
    if has_failed(observed, ordinal) {
        return false;
    }
    let (pod, members) = (observed.pods.get(&ordinal), observed.members.as_ref());
    let member = members.and_then(|members| members.of(ordinal));
    if ordinal >= observed.set.as_ref().map_or(0, |set| set.replicas) {
        return pod.is_some() || member.is_some();
    }
    let is_back = pod.is_some_and(|pod| pod.phase.serves())
        && member.is_some_and(|(_, member)| member.is_reachable && member.is_ready);
    // A new pod has a new address, which its peers learn one after another.
    !is_back || (time < OVERDUE && members.is_some_and(has_cut))
}

/// True if a pod's node has crashed, or has lost its machine or its data.
fn has_failed(observed: &Observed, ordinal: Ordinal) -> bool {
    let is_broken = observed.pods.get(&ordinal).is_some_and(|pod| {
        pod.away.is_some() || (pod.has_crashed && pod.phase != PodPhase::Terminating)
    });
    let members = observed.members.as_ref();
    let member = members.and_then(|members| members.of(ordinal));
    let is_missed = member.is_some_and(|(_, member)| !member.is_reachable && member.placed > 0);
    // A claim names its cluster once its node has served.
    let mut claims = observed.claims.values();
    let is_founded = claims.any(|claim| claim.cluster.is_some());
    let claim = observed.claims.get(&ordinal);
    let has_data = claim.is_some_and(|claim| claim.cluster.is_some() && !claim.is_terminating);
    is_broken || (is_missed && is_founded && !has_data)
}

fn has_cut(members: &Members) -> bool {
    let mut nodes = members.nodes.values();
    !members.unheard.is_empty() || nodes.any(|member| member.has(ProblemKind::PeerUnreachable))
}

/// The pods whose absence is planned, and not overdue.
pub(super) fn on_time(observed: &Observed) -> Vec<Ordinal> {
    let pods = observed.planned.iter().filter(|(_, time)| **time < OVERDUE);
    pods.map(|(ordinal, _)| *ordinal).collect()
}

/// True if it is no fault that this member does not answer.
pub(super) fn is_excused(observed: &Observed, members: &Members, id: u64) -> bool {
    let Some(member) = members.nodes.get(&id) else {
        return false;
    };
    if members.is_superseded(id) {
        return member.placed == 0;
    }
    let pods = on_time(observed);
    let is_planned = match member.ordinal {
        Some(ordinal) => pods.contains(&ordinal),
        // One that has just joined has not said its name yet.
        None => member.name.is_empty() && !pods.is_empty(),
    };
    is_planned && (member.lifecycle != Lifecycle::Lost || member.placed == 0)
}

/// Waits for planned pods instead of reporting that all is done, or that a majority is lost without them. That happens
/// when all pods start, and when a shard's only replica restarts.
pub(super) fn explain(step: Step, observed: &Observed) -> Step {
    let pods = on_time(observed);
    let Some(members) = observed.members.as_ref().filter(|_| !pods.is_empty()) else {
        return step;
    };
    let mut nodes = members.nodes.iter();
    if step == Step::Done {
        Step::Wait(Waiting::Joining(pods))
    } else if matches!(step, Step::Refuse(Refusal::QuorumLost { .. }))
        && nodes.all(|(id, member)| member.is_reachable || is_excused(observed, members, *id))
    {
        Step::Wait(Waiting::PodsStarting(pods))
    } else {
        step
    }
}

/// Gives cert-manager as long to answer as Kubernetes has to start a pod.
pub(super) fn await_issuer(
    memory: &Memory,
    cluster: &ObjectRef<SyncCluster>,
    certificates: &mut Option<Result<Renewed, CertificateError>>,
    step: &mut Step,
) {
    let is_asked = matches!(certificates, Some(Err(CertificateError::NotIssued(_))));
    if memory.count_settled(cluster, "issuer", &is_asked) < STUCK_AFTER && is_asked {
        *certificates = None;
        if *step == Step::Done {
            *step = Step::Wait(Waiting::Issuing);
        }
    }
}
