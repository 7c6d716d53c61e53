//! The condition `Ready`, for tools that wait for one condition of any kind of object.
//!
//! Invariant: if it is false, it repeats the condition that is in the way. A warning never makes it false.

use super::{AS_WANTED, Truth, Verdict};
use crate::crd::v1alpha1::ConditionKind;

const UNLIMITED: &str = "the cluster serves as specified, but its nodes have no memory limit, so the kubelet may evict them all \
    before they refuse writes: set spec.resources.limits.memory";

pub(super) fn ready(verdicts: &[Verdict], has_memory_limit: bool) -> Verdict {
    let of = |kind| verdicts.iter().find(|verdict| verdict.kind == kind);
    let degraded = of(ConditionKind::Degraded).filter(|found| found.status == Truth::True);
    let unfinished = of(ConditionKind::Progressing).filter(|found| found.reason != AS_WANTED);
    let unavailable = of(ConditionKind::Available).filter(|found| found.status != Truth::True);
    let (status, reason, message) = match degraded.or(unfinished).or(unavailable) {
        Some(obstacle) => (Truth::False, obstacle.reason, obstacle.message.as_str()),
        None if has_memory_limit => (Truth::True, AS_WANTED, "the cluster serves as specified"),
        None => (Truth::True, AS_WANTED, UNLIMITED),
    };
    Verdict {
        kind: ConditionKind::Ready,
        status,
        reason,
        message: message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_without_a_memory_limit_is_ready_with_a_warning() {
        let [limited, unlimited] = [true, false].map(|has_limit| ready(&[], has_limit));
        assert!(limited.status == Truth::True && unlimited.status == Truth::True);
        assert!(!limited.message.contains("limits.memory"));
        assert!(unlimited.message.contains("spec.resources.limits.memory"));
    }
}
