//! Enlarges volumes, and takes back a size that they never reached.
//!
//! Invariant: this can be interrupted anywhere. Claims are enlarged first, before anything is
//! waited for. Only when all ask for the new size and every node serves is the StatefulSet deleted,
//! without its pods; the spec and the existing claims contain everything to recreate it. A volume
//! that cannot grow stops nothing else: it is reported, and retried later.

use std::time::Duration;

use super::{Action, Desired, Refusal, STUCK_AFTER, Situation, Step, Waiting};
use crate::controllers::cluster::observed::{Claim, Observed, Ordinal, Set};

/// How long a claim says `FileSystemResizePending` before its pod is restarted. Drivers that resize a mounted volume say
/// so too, until the kubelet next syncs the pod, which it does about once a minute.
const RESTART_AFTER: Duration = Duration::from_secs(120);
/// A resize that has made no progress for so long is reported as a fault. Clouds take some minutes.
const RESIZE_OVERDUE: Duration = Duration::from_secs(900);

/// True if a pod has to be recreated for its file system to grow.
pub(super) fn needs_restart(observed: &Observed, ordinal: Ordinal) -> bool {
    let claim = observed.claims.get(&ordinal);
    claim.is_some_and(|claim| claim.awaits_restart) && observed.steady >= RESTART_AFTER
}

/// The step of a cluster that is otherwise as wanted, while a resize is unfinished. A claim that keeps asking for a
/// mistyped size does not count if it has the wanted one, because Kubernetes may never let it ask for less.
#[must_use]
pub fn unfinished_resize(desired: &Desired, observed: &Observed) -> Option<Step> {
    let claims = observed.claims.iter().filter(|(_, claim)| {
        let goal = claim.requested_bytes.min(desired.storage_bytes);
        !claim.is_terminating && (claim.awaits_restart || (1..goal).contains(&claim.capacity_bytes))
    });
    let claims: Vec<String> = claims.map(|(_, claim)| claim.name.clone()).collect();
    if claims.is_empty() {
        None
    } else if observed.steady < RESIZE_OVERDUE {
        Some(Step::Wait(Waiting::Resizing(claims)))
    } else {
        Some(Step::Refuse(Refusal::ResizeOverdue(claims)))
    }
}

/// Claims that ask for less than is wanted: whether or not anybody answers, for a node whose disk is full
/// does not.
pub(super) fn enlarge(desired: &Desired, observed: &Observed) -> Option<Action> {
    if refused(desired, observed).is_some() {
        return None;
    }
    let ordinals = small(desired, observed);
    let bytes = desired.storage_bytes;
    (!ordinals.is_empty()).then_some(Action::GrowVolumes { ordinals, bytes })
}

/// That this very growth was refused lately.
pub(super) fn refused(desired: &Desired, observed: &Observed) -> Option<Refusal> {
    let refused = observed.refused_growth.as_ref()?;
    let is_this = refused.bytes == desired.storage_bytes && !small(desired, observed).is_empty();
    is_this.then(|| Refusal::GrowthRefused {
        why: refused.why.clone(),
    })
}

/// Claims that are smaller than is wanted, and ask for less, or for the mistyped size of the template.
fn small(desired: &Desired, observed: &Observed) -> Vec<Ordinal> {
    let bytes = desired.storage_bytes;
    let mistyped = observed.set.as_ref().map(|set| set.storage_bytes);
    let mistyped = mistyped.filter(|template| *template > bytes);
    // Kubernetes lowers a request only while it stays above the capacity.
    let is_overshot = |claim: &Claim| {
        Some(claim.requested_bytes) == mistyped && (1..bytes).contains(&claim.capacity_bytes)
    };
    let claims = observed
        .claims
        .iter()
        .filter(|(_, claim)| !claim.is_terminating);
    let small = claims.filter(|(_, claim)| claim.requested_bytes < bytes || is_overshot(claim));
    small.map(|(ordinal, _)| *ordinal).collect()
}

/// Takes a mistyped size out of the template, and then replaces the claims that got no volume because of it. Waits for
/// nobody, because their pods never start.
pub(super) fn take_back(desired: &Desired, observed: &Observed, set: &Set) -> Option<Action> {
    if set.storage_bytes > desired.storage_bytes {
        return set.leaving.is_none().then_some(Action::RecreateSet);
    }
    observed.claims.iter().find_map(|(ordinal, claim)| {
        let pod = observed.pods.get(ordinal)?;
        let is_hopeless = claim.is_blank
            && !claim.is_terminating
            && claim.requested_bytes > desired.storage_bytes
            && pod.troubled >= STUCK_AFTER;
        is_hopeless.then(|| Action::DiscardVolume {
            ordinal: *ordinal,
            claim_uid: claim.uid.clone(),
            pod_uid: Some(pod.uid.clone()),
        })
    })
}

impl Situation<'_> {
    /// The template of a set whose volumes are to be larger.
    pub(super) fn recreate_set(&self) -> Option<Step> {
        let is_small = self.set.storage_bytes < self.desired.storage_bytes
            && small(self.desired, self.observed).is_empty();
        is_small.then_some(Step::Act(Action::RecreateSet))
    }
}
