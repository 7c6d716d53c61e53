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
    // During a roll somebody may still raise the version by hand. And the first release is checked for every new spec,
    // because a pod that is rolled into a moved tag could not go back.
    let settled = version.filter(|version| {
        record.is_some_and(|record| record.image == desired.image)
            && *version != ClusterVersion::FIRST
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
    let verdict = match &check.result {
        CheckResult::Pending => Verdict::Pending,
        CheckResult::Failed(why) => Verdict::Refused(Obstacle::Unchecked {
            image: desired.image.clone(),
            why: why.clone(),
        }),
        CheckResult::Found(support) => {
            judge(desired, observed, *support, version.unwrap_or(support.max))
        }
    };
    (verdict, CheckOrder::Leave)
}

fn judge(
    desired: &Desired,
    observed: &Observed,
    support: Support,
    version: ClusterVersion,
) -> Verdict {
    let image = desired.image.clone();
    let incompatible = |image, version| {
        Verdict::Refused(Obstacle::Incompatible {
            image,
            support,
            version,
        })
    };
    let start = |least| {
        if version::is_unfounded(observed) {
            support.max
        } else {
            least
        }
    };
    if !support.serves(version) {
        return match (
            support.migrates_from == Some(version),
            desired.allows_full_stop,
        ) {
            (false, _) => incompatible(image, version),
            (true, false) => Verdict::Refused(Obstacle::NeedsFullStop { image, version }),
            (true, true) => Verdict::AfterFullStop(start(support.min)),
        };
    }
    if let Some(from) =
        version::migrating_from(observed).filter(|from| support.migrates_from != Some(*from))
    {
        return incompatible(image, from);
    }
    match desired.beyond_first_release {
        Some(field) if support.max == ClusterVersion::FIRST => {
            Verdict::Refused(Obstacle::Lacks { image, field })
        }
        Some(_) | None => Verdict::Admitted(start(version)),
    }
}
