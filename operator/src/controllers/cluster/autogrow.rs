//! The size of volumes that grow by themselves.
//!
//! Invariant: the claims are the only record of earlier growth; the spec is never changed. One shortage causes one
//! step: the next waits until the volume has its new size and the node has had time to notice.

use std::time::Duration;

use super::{
    observed::Observed,
    validate::{Valid, bytes, quantity},
};

/// How long pods and volumes must be unchanged before a node that still reports a shortage is believed.
pub(super) const SETTLE: Duration = Duration::from_secs(60);
/// Sizes are rounded up to this, as clouds do.
const UNIT: u64 = 1 << 30;

/// Raises the desired size to what the volumes have reached, or need now.
pub(super) fn adjust(valid: &mut Valid, observed: &Observed) {
    let Some(limit) = limit(valid) else {
        return;
    };
    let reached = observed
        .claims
        .values()
        .map(|claim| claim.requested_bytes.min(limit));
    // A template above the limit counts only as far as a volume has followed it: it may be a typo.
    let capacities = observed.claims.values().map(|claim| claim.capacity_bytes);
    let most = capacities.fold(limit, u64::max);
    let reached = reached.chain(observed.set.iter().map(|set| set.storage_bytes.min(most)));
    let mut size = reached.fold(valid.desired.storage_bytes, u64::max);
    let is_short = observed.claims.iter().any(|(ordinal, claim)| {
        let member = observed
            .members
            .as_ref()
            .and_then(|members| members.of(*ordinal));
        claim.capacity_bytes >= size && member.is_some_and(|(_, member)| member.is_disk_low)
    });
    if is_short && observed.steady >= SETTLE {
        let larger = size.saturating_add(size / 2).checked_next_multiple_of(UNIT);
        size = size.max(larger.unwrap_or(limit).min(limit));
    }
    if size > valid.desired.storage_bytes {
        valid.desired.storage_bytes = size;
        valid.spec.storage.size = quantity(size);
    }
}

/// Whether a step may become due without any event.
pub(super) fn is_pending(valid: &Valid, observed: &Observed) -> bool {
    let mut nodes = observed
        .members
        .iter()
        .flat_map(|members| members.nodes.values());
    limit(valid).is_some_and(|limit| valid.desired.storage_bytes < limit)
        && nodes.any(|member| member.is_disk_low)
}

fn limit(valid: &Valid) -> Option<u64> {
    bytes(&valid.spec.storage.autogrow.as_ref()?.limit)
}
