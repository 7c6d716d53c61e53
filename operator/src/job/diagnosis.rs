//! Why a Job has no running pod, and why its pod has failed.
//!
//! Invariant: it only explains. Whether a Job has ended is for the Job's own conditions to say.

use k8s_openapi::api::{
    batch::v1::Job,
    core::v1::{Event, Pod},
};
use kube::{Api, Client, ResourceExt as _, api::ListParams};

use super::manifest::CONTAINER;
use crate::pod_status::{containers, ending, stuck};

/// Most events that are read: Kubernetes merges similar ones after ten.
const MAX_EVENTS: u32 = 50;

/// What keeps a Job from running; `last` is its newest pod.
pub(super) async fn obstacle(client: &Client, job: &Job, last: Option<&Pod>) -> Option<String> {
    let status = last.and_then(|pod| pod.status.as_ref());
    let Some(status) = status.filter(|status| status.phase.as_deref() != Some("Failed")) else {
        let event = last_event(client, job, &job.uid()?, "FailedCreate").await?;
        let is_current = event.last_timestamp >= last.and_then(Pod::creation_timestamp);
        return Some(format!(
            "FailedCreate: {}",
            event.message.filter(|_| is_current)?
        ));
    };
    let mut conditions = status.conditions.iter().flatten();
    if let Some(unscheduled) =
        conditions.find(|one| one.type_ == "PodScheduled" && one.status == "False")
    {
        return Some(format!("Unschedulable: {}", unscheduled.message.as_ref()?));
    }
    if let Some(why) = last.and_then(stuck) {
        return Some(why);
    }
    // Volumes are mounted before any container starts.
    if containers(status)
        .flat_map(|one| &one.state)
        .any(|state| state.waiting.is_none())
    {
        return None;
    }
    let event = last_event(client, job, &last?.uid()?, "FailedMount").await?;
    Some(format!("FailedMount: {}", event.message?))
}

async fn last_event(client: &Client, job: &Job, uid: &str, reason: &str) -> Option<Event> {
    let events: Api<Event> = Api::namespaced(client.clone(), &job.namespace()?);
    let about = format!("involvedObject.uid={uid},reason={reason}");
    let asked = ListParams::default().fields(&about).limit(MAX_EVENTS);
    let found = events.list(&asked).await;
    let found =
        found.inspect_err(|error| tracing::warn!(%error, "cannot read why a Job does not run"));
    found
        .ok()?
        .into_iter()
        .max_by_key(|event| event.last_timestamp.clone())
}

/// What a pod that has ended said, or else what ended it.
pub(super) fn last_words(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    if status.reason.as_deref() == Some("Evicted") {
        return status.message.clone();
    }
    containers(status).find_map(|container| {
        let end = container.state.as_ref()?.terminated.as_ref()?;
        if end.exit_code == 0 {
            return end.message.clone().filter(|_| container.name == CONTAINER);
        }
        if end.reason.as_deref() == Some("OOMKilled") {
            return Some(format!(
                "{}: raise spec.jobs.resources.limits.memory of the SyncCluster",
                ending(end)
            ));
        }
        end.message.clone()
    })
}
