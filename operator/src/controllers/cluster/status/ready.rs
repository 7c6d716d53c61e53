//! The condition `Ready`, for tools that wait for one condition of any kind of object.
//!
//! Invariant: it says nothing of its own: if it is false, it repeats the condition that is in the way.

use super::{AS_WANTED, Truth, Verdict};
use crate::crd::v1alpha1::ConditionKind;

pub(super) fn ready(verdicts: &[Verdict]) -> Verdict {
    let of = |kind| verdicts.iter().find(|verdict| verdict.kind == kind);
    let degraded = of(ConditionKind::Degraded).filter(|found| found.status == Truth::True);
    let unfinished = of(ConditionKind::Progressing).filter(|found| found.reason != AS_WANTED);
    let unavailable = of(ConditionKind::Available).filter(|found| found.status != Truth::True);
    let (status, reason, message) = match degraded.or(unfinished).or(unavailable) {
        Some(obstacle) => (Truth::False, obstacle.reason, obstacle.message.as_str()),
        None => (Truth::True, AS_WANTED, "the cluster serves as specified"),
    };
    Verdict {
        kind: ConditionKind::Ready,
        status,
        reason,
        message: message.to_owned(),
    }
}
