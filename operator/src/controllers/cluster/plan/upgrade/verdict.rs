//! Judges the wanted image by what its check has found.
//!
//! Invariant: only the image that is already on record goes without a check.

use super::{CheckOrder, Desired, Obstacle, version};
use crate::controllers::cluster::observed::{CheckResult, ClusterVersion, Observed, Support};

/// Whether the wanted image may be used.
pub(super) enum Verdict {
    /// Yes, in this version.
    Admitted(ClusterVersion),
    /// Once all pods are gone; then the cluster has this version.
    AfterFullStop(ClusterVersion),
    /// The check has no result yet.
    Pending,
    /// No.
    Refused(Obstacle),
}

impl Verdict {
    /// Whether the image is known not to serve in the cluster as it is.
    pub(super) const fn is_unfit(&self) -> bool {
        matches!(
            self,
            Self::AfterFullStop(_)
                | Self::Refused(Obstacle::Incompatible { .. } | Obstacle::NeedsFullStop { .. })
        )
    }
}

/// The verdict for a cluster of this version, and what becomes of the pod that checks the image.
pub(super) fn verdict(
    desired: &Desired,
    observed: &Observed,
    version: Option<ClusterVersion>,
) -> (Verdict, CheckOrder) {
    let record = observed.releases.record.as_ref();
    // During a roll somebody may still raise the version by hand. And an outdated cluster is checked for every new spec,
    // because its tag may have moved to a release that upgrades it.
    let settled = version.filter(|version| {
        record.is_some_and(|record| record.image == desired.image)
            && !version.is_outdated()
            && observed
                .pods
                .values()
                .all(|pod| pod.spec_image == desired.image)
    });
    let check = match (&observed.releases.check, settled) {
        (None, Some(version)) => return (Verdict::Admitted(version), CheckOrder::Leave),
        (Some(_), Some(version)) => return (Verdict::Admitted(version), CheckOrder::Discard),
        (None, None) => return (Verdict::Pending, CheckOrder::Start),
        (Some(check), None) => check,
    };
    if check.is_stale || check.image != desired.image {
        return (Verdict::Pending, CheckOrder::Discard);
    }
    let image = desired.image.clone();
    let is_running = observed.set.as_ref().is_some_and(|set| set.image == image);
    let outdated = version.filter(|version| version.is_outdated());
    let verdict = match (&check.result, outdated) {
        (CheckResult::Pending, _) => Verdict::Pending,
        (CheckResult::Failed(_), Some(version)) if is_running => {
            Verdict::Refused(Obstacle::Outdated { image, version })
        }
        (CheckResult::Failed(why), _) => Verdict::Refused(Obstacle::Unchecked {
            image,
            why: why.clone(),
        }),
        (CheckResult::Found(support), _) => judge(desired, observed, *support, version),
    };
    (verdict, CheckOrder::Leave)
}

fn judge(
    desired: &Desired,
    observed: &Observed,
    support: Support,
    version: Option<ClusterVersion>,
) -> Verdict {
    let image = desired.image.clone();
    let Some(version) = version else {
        return if support.max.is_outdated() {
            Verdict::Refused(Obstacle::Unsupported { image })
        } else {
            Verdict::Admitted(support.max)
        };
    };
    if version.is_outdated() && support.min.is_outdated() {
        return Verdict::Refused(Obstacle::Outdated { image, version });
    }
    let mut on_volumes = [version]
        .into_iter()
        .chain(version::migrating_from(observed));
    if let Some(version) = on_volumes.find(|one| !support.serves(*one) && !support.migrates(*one)) {
        return Verdict::Refused(Obstacle::Incompatible {
            image,
            support,
            version,
        });
    }
    let start = if version::is_unfounded(observed) {
        support.max
    } else {
        version.max(support.min)
    };
    match (support.serves(version), desired.allows_full_stop) {
        (true, _) => Verdict::Admitted(start),
        (false, true) => Verdict::AfterFullStop(start),
        (false, false) => Verdict::Refused(Obstacle::NeedsFullStop { image, version }),
    }
}
