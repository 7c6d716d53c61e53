//! What counts of a spec that is not valid.
//!
//! Invariant: the last valid spec applies, except where the new one asks the operator to destroy less. A mistake in one
//! field must not cost the volumes that another field was set to protect.

use std::time::Duration;

use serde_json::{Map, Value, json};

use super::validate::duration;
use crate::crd::v1alpha1::{DesiredState, ReclaimPolicy, SyncClusterSpec, Upgrade};

/// The `last` valid spec, with whatever is more cautious in the `invalid` one.
pub(super) fn merge(mut last: SyncClusterSpec, invalid: &SyncClusterSpec) -> SyncClusterSpec {
    if invalid.state == DesiredState::Paused {
        last.state = DesiredState::Paused;
    }
    if invalid.storage.reclaim_policy == ReclaimPolicy::Retain {
        last.storage.reclaim_policy = ReclaimPolicy::Retain;
    }
    if patience(invalid) > patience(&last) {
        last.replace_lost_nodes_after
            .clone_from(&invalid.replace_lost_nodes_after);
    }
    // Tenants are admitted by the current spec, so they are evicted by it too.
    let allowed = &invalid.allowed_namespaces;
    if allowed
        .clone()
        .is_none_or(|allowed| kube::core::Selector::try_from(allowed).is_ok())
    {
        last.allowed_namespaces.clone_from(allowed);
    }
    // Neither a raised version nor a migration can be undone.
    let (before, asked) = (last.upgrade.take(), invalid.upgrade.clone());
    if before.is_some() || asked.is_some() {
        let (before, asked) = (before.unwrap_or_default(), asked.unwrap_or_default());
        last.upgrade = Some(Upgrade {
            hold_cluster_version: before.hold_cluster_version || asked.hold_cluster_version,
            allow_full_stop: before.allow_full_stop && asked.allow_full_stop,
        });
    }
    last.maintenance.in_progress |= invalid.maintenance.in_progress;
    last
}

/// How long a machine is waited for; none if that cannot be read.
fn patience(spec: &SyncClusterSpec) -> Option<Duration> {
    let time = duration(&spec.replace_lost_nodes_after)?;
    Some(if time.is_zero() { Duration::MAX } else { time })
}

/// The fields of a spec that can be read.
pub(super) fn readable(spec: Option<&Value>) -> Map<String, Value> {
    let mut fields = spec.and_then(Value::as_object).cloned().unwrap_or_default();
    fields.retain(|name, value| {
        serde_json::from_value::<SyncClusterSpec>(json!({name: value})).is_ok()
    });
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_that_cannot_be_read_hides_no_other() {
        let spec = json!({"shards": -1, "maintenance": {"inProgress": true}});
        let expected = json!({"maintenance": {"inProgress": true}});
        assert_eq!(json!(readable(Some(&spec))), expected);
    }
}
