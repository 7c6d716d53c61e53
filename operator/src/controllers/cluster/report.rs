//! Writes a cluster's status and publishes its events.

use k8s_openapi::jiff::Timestamp;
use kube::{
    Api, Resource as _, ResourceExt as _,
    api::{ApiResource, DynamicObject, Patch, PatchParams},
    runtime::{events::EventType, reflector::ObjectRef},
};
use serde_json::{Value, json};
use tracing::{Instrument as _, info_span};

use super::{
    ReconcileError,
    build::MANAGER,
    observed::Observed,
    status::{self, Outcome},
    tolerance,
};
use crate::{
    context::Context,
    crd::v1alpha1::{Condition, ConditionKind, SyncCluster, SyncClusterStatus},
    events,
};

/// Clusters as they are, whether or not they can be read.
pub(super) fn loose(context: &Context, namespace: &str) -> Api<DynamicObject> {
    let resource = ApiResource::erase::<SyncCluster>(&());
    Api::namespaced_with(context.client.clone(), namespace, &resource)
}

/// True if all fields that were written are there: what a definition does not know is dropped without a
/// word.
fn has_all(written: &Value, found: &Value) -> bool {
    match (written, found) {
        (Value::Object(written), Value::Object(found)) => written
            .iter()
            .all(|(name, value)| found.get(name).is_some_and(|found| has_all(value, found))),
        (Value::Array(written), Value::Array(found)) => written
            .iter()
            .zip(found)
            .all(|(value, found)| has_all(value, found)),
        // Somebody else may have written it, too.
        _ => true,
    }
}

/// Writes the status if it has changed, and publishes what became wrong.
pub(super) async fn write_status(
    cluster: &SyncCluster,
    context: &Context,
    outcome: &Outcome<'_>,
) -> Result<(), ReconcileError> {
    put_status(cluster, context, outcome)
        .instrument(info_span!("status"))
        .await
}

async fn put_status(
    cluster: &SyncCluster,
    context: &Context,
    outcome: &Outcome<'_>,
) -> Result<(), ReconcileError> {
    let status = status::status(cluster, outcome, Timestamp::now());
    let before = cluster.status.clone().unwrap_or_default();
    if status == before {
        return Ok(());
    }
    let status_written = json!(status);
    match Box::pin(send(cluster, context, &status)).await {
        Ok(written) => {
            let is_kept = written
                .data
                .get("status")
                .is_some_and(|found| has_all(&status_written, found));
            if !is_kept && context.definition_is_stale() {
                const WHY: &str = "the definition of SyncCluster in this API server lacks fields that this operator writes: upgrade the chart lockstep-crds";
                tracing::warn!(WHY);
                publish(context, cluster, EventType::Warning, "StaleDefinition", WHY).await;
            }
        }
        // It was deleted meanwhile.
        Err(kube::Error::Api(answer)) if answer.code == 404 => return Ok(()),
        Err(error) => return Err(ReconcileError::Status(Box::new(error))),
    }
    if let Some(Condition {
        reason, message, ..
    }) = status::new_majorities(&before, &status)
    {
        publish(context, cluster, EventType::Warning, reason, message).await;
    }
    if let Some((reason, message)) = newly_degraded(&before, &status) {
        context.metrics.refusal(&reason);
        publish(context, cluster, EventType::Warning, &reason, &message).await;
    }
    for (reason, note) in status::new_problems(&before.nodes, &status.nodes) {
        publish(context, cluster, EventType::Warning, &reason, &note).await;
    }
    Ok(())
}

async fn send(
    cluster: &SyncCluster,
    context: &Context,
    status: &SyncClusterStatus,
) -> kube::Result<DynamicObject> {
    let patch = Patch::Merge(status::patch(status));
    let parameters = PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    };
    let clusters = loose(context, &cluster.namespace().unwrap_or_default());
    let name = cluster.name_any();
    clusters.patch_status(&name, &parameters, &patch).await
}

/// Updates the metric of who holds majorities. Like the condition, it stays as it is while a pod is between machines.
pub(super) fn count_majorities(
    context: &Context,
    cluster: &ObjectRef<SyncCluster>,
    observed: &Observed,
) {
    if let Some(found) = tolerance::majorities(observed) {
        let counts = found
            .iter()
            .map(|((level, name), shards)| (level.name(), (*name).to_owned(), shards.len()));
        context.metrics.majorities(cluster, counts.collect());
    } else if observed.members.is_none() {
        context.metrics.forget(cluster);
    }
}

/// What became wrong: the reason of `Degraded`, where it is not the one before.
fn newly_degraded(before: &SyncClusterStatus, now: &SyncClusterStatus) -> Option<(String, String)> {
    let degraded = |status: &SyncClusterStatus| {
        let mut conditions = status.conditions.iter();
        let found = conditions.find(|condition| {
            condition.kind == ConditionKind::Degraded && condition.status == "True"
        });
        found.map(|condition| (condition.reason.clone(), condition.message.clone()))
    };
    let (reason, message) = degraded(now)?;
    let is_new = degraded(before).is_none_or(|(was, _)| was != reason)
        || before.observed_generation != now.observed_generation;
    is_new.then_some((reason, message))
}

pub(super) async fn publish(
    context: &Context,
    cluster: &SyncCluster,
    kind: EventType,
    reason: &str,
    note: &str,
) {
    let about = cluster.object_ref(&());
    events::publish(&context.recorder, &about, kind, reason, note).await;
}
