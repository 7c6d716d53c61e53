//! The status for people and programs.
//!
//! Invariant: it is written only when it says something else than before, because each write is an event that leads to
//! the next reconcile.

use kube::{
    api::{Patch, PatchParams},
    runtime::events::EventType,
};
use serde_json::json;

use super::{
    External, ReconcileError,
    dereference::{Object, Read},
    kubernetes, name, publish,
};
use crate::{
    context::Context,
    controllers::cluster::build::MANAGER,
    crd::v1alpha1::{Condition, ConditionKind, DeletionPolicy, ExternalStatus, LocalRef},
};

/// Whether the resource is as wanted.
pub(super) struct Verdict {
    is_as_wanted: bool,
    reason: &'static str,
    message: String,
}

impl Verdict {
    pub(super) fn as_wanted<K: External>(object: &K) -> Self {
        // `Retain` was the default until 0.5.0, and the API server has stored it in objects whose owners never chose it.
        let message = if K::IS_ACCESS && object.deletion_policy() == DeletionPolicy::Retain {
            "it is as its spec says, but deleting this object will not end the user's access, because spec.deletionPolicy is Retain: set it to Delete"
        } else {
            "it is as its spec says"
        };
        Self {
            is_as_wanted: true,
            reason: "AsWanted",
            message: message.to_owned(),
        }
    }

    pub(super) const fn refused(reason: &'static str, message: String) -> Self {
        Self {
            is_as_wanted: false,
            reason,
            message,
        }
    }
}

/// Writes the status if it has changed, and publishes what became wrong.
pub(super) async fn write<K: External>(
    context: &Context,
    object: &Object<K>,
    verdict: Verdict,
) -> Result<(), ReconcileError> {
    let known = object.raw.data.get("status").cloned().unwrap_or_default();
    let before: ExternalStatus = serde_json::from_value(known).unwrap_or_default();
    let is_as_wanted = verdict.is_as_wanted;
    let mut now = status(&before, object.raw.metadata.generation, verdict);
    if let Read::Whole(read) = &object.read
        && is_as_wanted
    {
        // Noted once there is such a resource, and then for ever.
        now.name = name(read).into_owned();
        now.binding = read.binding().map(|name| LocalRef {
            name: name.to_owned(),
        });
    }
    if now == before {
        return Ok(());
    }
    let parameters = PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    };
    let this = object.raw.metadata.name.as_deref().unwrap_or_default();
    let patch = Patch::Merge(json!({"status": now}));
    let api = object.api(context);
    match api.patch_status(this, &parameters, &patch).await {
        Ok(_) => {}
        // It was deleted meanwhile.
        Err(kube::Error::Api(answer)) if answer.code == 404 => return Ok(()),
        Err(error) => return Err(kubernetes("write the status")(error)),
    }
    if let [condition, ..] = now.conditions.as_slice()
        && condition.status == "False"
        && before
            .conditions
            .iter()
            .all(|was| was.reason != condition.reason)
    {
        context.metrics.refusal(&condition.reason);
        let (reason, message) = (&condition.reason, &condition.message);
        publish(context, object, EventType::Warning, reason, message).await;
    }
    Ok(())
}

fn status(before: &ExternalStatus, generation: Option<i64>, verdict: Verdict) -> ExternalStatus {
    let Verdict {
        is_as_wanted,
        reason,
        message,
    } = verdict;
    let condition = |kind| {
        Condition::after(
            &before.conditions,
            kind,
            is_as_wanted,
            reason,
            &message,
            generation,
        )
    };
    ExternalStatus {
        observed_generation: generation,
        conditions: [ConditionKind::Available, ConditionKind::Ready]
            .map(condition)
            .into(),
        ..before.clone()
    }
}

/// Sets one field of the status.
pub(super) async fn note<K: External>(
    context: &Context,
    object: &Object<K>,
    field: &str,
    value: &str,
) -> Result<(), ReconcileError> {
    let this = object.raw.metadata.name.as_deref().unwrap_or_default();
    let patch = Patch::Merge(json!({"status": {field: value}}));
    let written = object
        .api(context)
        .patch_status(this, &PatchParams::default(), &patch)
        .await;
    written.map(drop).map_err(kubernetes("write the status"))
}
