//! Reconciles a `SyncRestore`: one Job restores its queues and namespaces.
//!
//! Invariant: a restore that has ended never runs again, and neither does a copy that Velero has made. It would bring back
//! messages that were consumed long ago.

use kube::{
    Api, Resource as _, ResourceExt as _,
    api::{Patch, PatchParams},
    runtime::{controller::Action as Requeue, events::EventType},
};
use serde_json::json;

use super::backup::{self, JOB_BLOCKED, VELERO_LABEL, WHILE_BLOCKED, WHILE_RUNNING};
use crate::{
    context::Context,
    crd::v1alpha1::{
        Condition, ConditionKind, RestorePhase, RestoreStatus, Source, SyncBackup, SyncCluster,
        SyncRestore,
    },
    events,
    job::{self, Order, Progress, Task},
    kubernetes,
};

/// A phase, with the reason and the message of `Ready`.
type Report = (RestorePhase, &'static str, String);

/// Takes a restore one step further.
///
/// # Errors
/// If the API server refuses. It is tried again then.
pub async fn reconcile(namespace: &str, name: &str, context: &Context) -> kube::Result<Requeue> {
    let api: Api<SyncRestore> = Api::namespaced(context.client.clone(), namespace);
    let Some(restore) = api.get_opt(name).await? else {
        return Ok(Requeue::await_change());
    };
    let before = restore.status.clone().unwrap_or_default();
    let has_ended = matches!(before.phase, RestorePhase::Completed | RestorePhase::Failed);
    if has_ended || restore.metadata.deletion_timestamp.is_some() {
        return Ok(Requeue::await_change());
    }
    let (phase, reason, message) = Box::pin(advance(&restore, namespace, context)).await?;
    let observed_generation = restore.metadata.generation;
    let ready = Condition::after(
        &before.conditions,
        ConditionKind::Ready,
        phase == RestorePhase::Completed,
        reason,
        &message,
        observed_generation,
    );
    let status = RestoreStatus {
        observed_generation,
        phase,
        conditions: vec![ready],
    };
    if status != before {
        let version = restore.resource_version();
        let patch =
            Patch::Merge(json!({"metadata": {"resourceVersion": version}, "status": status}));
        api.patch_status(name, &PatchParams::default(), &patch)
            .await?;
    }
    if before.conditions.iter().all(|was| was.reason != reason) {
        let kind = if matches!(reason, "Running" | "Completed") {
            EventType::Normal
        } else {
            context.metrics.refusal(reason);
            EventType::Warning
        };
        let subject = restore.object_ref(&());
        events::publish(&context.recorder, &subject, kind, reason, &message).await;
    }
    Ok(match phase {
        RestorePhase::Pending => Requeue::requeue(WHILE_BLOCKED),
        RestorePhase::Running => Requeue::requeue(WHILE_RUNNING),
        RestorePhase::Completed | RestorePhase::Failed => Requeue::await_change(),
    })
}

async fn advance(
    restore: &SyncRestore,
    namespace: &str,
    context: &Context,
) -> kube::Result<Report> {
    if restore.labels().contains_key(VELERO_LABEL) {
        let why =
            "this object was restored, and may have run before. It does not run again: delete it";
        return Ok((RestorePhase::Failed, "OutcomeUnknown", why.to_owned()));
    }
    if let Some(problem) = restore.spec.problem() {
        let why = format!("spec: {problem}. It cannot change, so create a new SyncRestore");
        return Ok((RestorePhase::Failed, "InvalidSpec", why));
    }
    let progress = job::progress(&context.client, Task::Restore, &restore.metadata).await?;
    Ok(match progress {
        Progress::Absent => begin(restore, namespace, context).await?,
        Progress::Running => running(restore),
        Progress::Blocked(why) => (RestorePhase::Running, JOB_BLOCKED, why),
        Progress::Succeeded(said) => {
            let job = Task::Restore.job(&restore.metadata);
            let done = format!("the Job {job} has completed");
            let lines: Vec<_> = [done.as_str()].into_iter().chain(said.lines()).collect();
            (RestorePhase::Completed, "Completed", lines.join("; "))
        }
        Progress::Failed(why) => {
            let why =
                format!("correct the cause, then delete this object and create it again: {why}");
            (RestorePhase::Failed, "RestoreFailed", why)
        }
    })
}

fn running(restore: &SyncRestore) -> Report {
    let job = Task::Restore.job(&restore.metadata);
    let words = format!("the Job {job} restores it");
    (RestorePhase::Running, "Running", words)
}

async fn begin(restore: &SyncRestore, namespace: &str, context: &Context) -> kube::Result<Report> {
    let pending = |reason, why: &str| Ok((RestorePhase::Pending, reason, why.to_owned()));
    let (spec, client) = (&restore.spec, &context.client);
    let Some(source) = source(restore, namespace, context).await? else {
        return pending("NoBackup", "spec.backupRef names no completed SyncBackup");
    };
    let clusters: Api<SyncCluster> = Api::namespaced(client.clone(), namespace);
    let cluster = clusters.get_opt(&spec.cluster_ref.name).await?;
    let Some(cluster) = cluster.filter(backup::is_available) else {
        return pending("ClusterUnavailable", backup::UNAVAILABLE);
    };
    let mut selection = spec.options();
    // Kubernetes copies this file into the status of the pod.
    selection.push(("report", "/dev/termination-log".to_owned()));
    let order = Order {
        task: Task::Restore,
        object: &restore.metadata,
        owner: restore.owner_ref(&()),
        source: &source,
        is_latest: false,
        selection: &selection,
        cluster: (&spec.cluster_ref.name, Some(&cluster.spec)),
        target: Some(backup::target(client, namespace, &cluster).await?),
        timeout_seconds: Some(spec.timeout_seconds.unwrap_or(SyncBackup::TIMEOUT_SECONDS)),
        images: &context.images,
        assigns_users: context.served().assigns_users,
    };
    match Box::pin(job::start(client, &order)).await {
        Ok(()) => Ok(running(restore)),
        Err(error) => pending("JobRefused", &kubernetes::describe(&error)),
    }
}

async fn source(
    restore: &SyncRestore,
    namespace: &str,
    context: &Context,
) -> kube::Result<Option<Source>> {
    let Some(named) = &restore.spec.backup_ref else {
        return Ok(restore.spec.source.clone());
    };
    let backups: Api<SyncBackup> = Api::namespaced(context.client.clone(), namespace);
    let backup = backups.get_opt(&named.name).await?;
    Ok(backup.and_then(SyncBackup::into_source))
}
