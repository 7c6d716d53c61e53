//! Chooses the image of the pods' template, and raises the cluster version.
//!
//! Invariant: an image enters the template only after a check has shown that it serves in the cluster's version, or
//! that it migrates from that version and no pod is left. Every pod is made from the template, so this one rule covers
//! rolls, new nodes, repairs, and the pods that Kubernetes recreates by itself. Until then the cluster keeps its image,
//! and is repaired and scaled with it, but not rolled. A cluster of an outdated version keeps its whole template.

mod full_stop;
mod obstacle;
mod verdict;
mod version;

use std::collections::BTreeMap;

use full_stop::{FullStop, full_stop};
pub use obstacle::Obstacle;
use verdict::{Verdict, verdict};

use super::{Action, Desired, Plan, Refusal, RunState, Situation, Step, Waiting};
use crate::controllers::cluster::observed::{
    ClusterVersion, Observed, Ordinal, Pod, ProblemKind, Record,
};

/// What the plan says about images and versions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Release {
    /// The image of the template. None: no image may run yet, so no StatefulSet is made.
    pub image: Option<String>,
    /// The cluster version, as far as it is known.
    pub version: Option<ClusterVersion>,
    /// See [`Record::migrating_from`].
    pub migrating_from: Option<ClusterVersion>,
    /// The image is known to serve in that version.
    pub is_proven: bool,
    /// What becomes of the pod that checks the wanted image.
    pub check: CheckOrder,
}

/// What becomes of the pod that checks an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CheckOrder {
    /// It stays, or stays away.
    #[default]
    Leave,
    /// It is created.
    Start,
    /// It is deleted.
    Discard,
}

impl Release {
    /// What to note on the StatefulSet and the claims.
    #[must_use]
    pub fn record(&self) -> Option<Record> {
        Some(Record {
            version: self.version.filter(|_| self.is_proven)?,
            image: self.image.clone()?,
            migrating_from: self.migrating_from,
        })
    }

    /// Whether the cluster is too old for the template that this operator writes, and so keeps the one that it has.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.version.is_some_and(ClusterVersion::is_outdated)
    }
}

/// What follows from the verdict for the rest of the plan.
pub(super) struct Admission {
    release: Release,
    /// Why no pod is rolled now.
    hold: Option<Step>,
    /// More pods may be made from the template.
    may_start: bool,
    /// All pods have to go.
    is_stopping: bool,
}

/// Decides which image the template has.
pub(super) fn admit(desired: &Desired, observed: &Observed) -> Admission {
    let version = version::current(observed);
    let (verdict, check) = verdict(desired, observed, version);
    let is_unfit = verdict.is_unfit();
    let kept = Release {
        check,
        ..kept(observed, version, is_unfit.then_some(&desired.image))
    };
    let admitted = |version, migrating_from| Admission {
        release: Release {
            image: Some(desired.image.clone()),
            version: Some(version),
            migrating_from,
            is_proven: true,
            check,
        },
        hold: None,
        may_start: true,
        is_stopping: false,
    };
    // The tag of the kept image has been moved to a release that cannot serve in this cluster.
    let is_suspect = is_unfit && kept.image.as_ref() == Some(&desired.image);
    let held = |hold, may_start: bool| Admission {
        release: kept.clone(),
        hold: Some(hold),
        may_start: may_start && kept.is_proven && !is_suspect,
        is_stopping: false,
    };
    match verdict {
        Verdict::Admitted(version) => admitted(version, kept.migrating_from),
        // A full stop that is under way does not start the old nodes again because the spec was edited.
        Verdict::Pending => held(
            Step::Wait(Waiting::CheckingImage(desired.image.clone())),
            !(desired.allows_full_stop && kept.is_outdated()),
        ),
        Verdict::Refused(obstacle) => held(Step::Refuse(Refusal::Image(obstacle)), true),
        Verdict::AfterFullStop(next) => match full_stop(desired, observed) {
            FullStop::Complete => admitted(next, kept.migrating_from.or(version)),
            FullStop::Postponed(step) => held(step, true),
            FullStop::UnderWay(step) => Admission {
                is_stopping: true,
                ..held(step, false)
            },
        },
    }
}

/// The image that the cluster keeps while the wanted one is not admitted. It avoids the `unfit` one if it can.
fn kept(observed: &Observed, version: Option<ClusterVersion>, unfit: Option<&String>) -> Release {
    let record = observed.releases.record.as_ref();
    let recorded = record.map(|record| record.image.clone());
    let answers = |ordinal: Ordinal| {
        let members = observed.members.as_ref();
        members.is_some_and(|members| members.reaches(ordinal))
    };
    let serving = observed.pods.iter().filter(|(at, _)| answers(**at));
    let proven = recorded
        .clone()
        .filter(|image| Some(image) != unfit)
        .or_else(|| commonest(serving.map(|(_, pod)| pod)))
        .or(recorded)
        .filter(|_| version.is_some());
    let of_set = observed.set.as_ref().map(|set| set.image.clone());
    Release {
        is_proven: proven.is_some(),
        image: proven
            .or(of_set)
            .or_else(|| commonest(observed.pods.values())),
        version,
        migrating_from: version::migrating_from(observed),
        check: CheckOrder::Leave,
    }
}

fn commonest<'a>(pods: impl Iterator<Item = &'a Pod>) -> Option<String> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for pod in pods {
        *counts.entry(&pod.spec_image).or_default() += 1;
    }
    let most = counts.into_iter().max_by_key(|(_, count)| *count);
    most.map(|(image, _)| image.to_owned())
}

impl Admission {
    /// Why no pod may be rolled now.
    pub(super) fn hold(&self, observed: &Observed) -> Option<Step> {
        let set = observed.set.as_ref();
        let is_behind = set.is_some_and(|set| Some(&set.image) != self.release.image.as_ref());
        let unseen = is_behind.then_some(Step::Wait(Waiting::TemplateUnseen));
        self.hold.clone().or(unseen)
    }

    /// The plan, without the pods that may not run.
    pub(super) fn limit(self, mut plan: Plan, desired: &Desired, observed: &Observed) -> Plan {
        let set = observed.set.as_ref();
        let most = set.map_or(0, |set| set.replicas.max(set.recorded.unwrap_or(0)));
        let mut release = self.release.clone();
        let is_blocked = matches!(plan.step, Step::Refuse(Refusal::ForeignVolume { .. }));
        // An outdated cluster without a set has no template for more pods.
        let may_start = self.may_start && (set.is_some() || !release.is_outdated());
        match self.hold.clone() {
            // No image would help, so none is checked.
            Some(_) if is_blocked && set.is_none() && plan.replicas == 0 => {
                (release.image, release.check) = (None, CheckOrder::Leave);
            }
            Some(_) if desired.state == RunState::Paused => {}
            Some(step) if self.is_stopping => (plan.replicas, plan.step) = (0, step),
            Some(step) if !may_start && (plan.replicas > most || set.is_none()) => {
                (plan.replicas, plan.step) = (most, step);
                release.image = release.image.filter(|_| set.is_some());
            }
            // A pod that starts, or is away, must not hide that the cluster needs its owner.
            Some(step @ Step::Refuse(_)) if release.is_outdated() && awaits_pods(&plan.step) => {
                plan.step = step;
            }
            Some(_) | None => {}
        }
        if let Step::Act(Action::RaiseVersion { to, .. }) = plan.step {
            release.version = Some(to);
        }
        Plan { release, ..plan }
    }
}

const fn awaits_pods(step: &Step) -> bool {
    matches!(
        step,
        Step::Wait(Waiting::PodsStarting(_) | Waiting::Joining(_))
    )
}

impl Situation<'_> {
    /// Raises the cluster version; the cluster is otherwise as wanted, and all its pods run the wanted image.
    pub(super) fn raise_version(&self) -> Option<Step> {
        let from = self.members.version;
        let to = self.members.available_version.filter(|to| *to > from)?;
        if self.desired.holds_version {
            return None;
        }
        // The new release may have caused the damage, so the way back stays open.
        let mut nodes = self.members.nodes.values();
        if let Some(damaged) = nodes.find(|member| member.has(ProblemKind::Damage)) {
            return Some(Step::Wait(Waiting::Repairing(damaged.name.clone())));
        }
        // The last pod of a roll gets as much time to show a fault as the others.
        Some(if self.observed.steady < self.desired.roll_delay {
            Step::Wait(Waiting::RolloutDelay)
        } else {
            Step::Act(Action::RaiseVersion { from, to })
        })
    }
}
