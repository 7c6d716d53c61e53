//! Reconciles a `SyncBackupSchedule`: creates the backup that is due, and deletes those that have expired.
//!
//! Invariant: only retention deletes a scheduled backup's file. Backups have no owner and are created with `Retain`, so
//! deleting a schedule, a cluster or a namespace deletes none.

pub(crate) mod age;
pub mod plan;

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::{
    Api, ResourceExt as _,
    api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions},
    runtime::controller::Action as Requeue,
};
use serde_json::json;

use crate::{
    context::Context,
    controllers::cluster::WHILE_WELL,
    crd::v1alpha1::{
        BackupRecord, Condition, ConditionKind, Disposal, SyncBackup, SyncBackupSchedule,
        SyncBackupSpec, SyncCluster,
    },
    finalizer, metrics,
    secret::is_name,
};

/// On a backup: the first unique id of its schedule, which has it as an annotation too. So a restored schedule keeps its
/// backups, and one that is created anew, perhaps for an empty cluster, does not expire them.
const UID_LABEL: &str = "lockstep.dev/schedule-uid";

/// How late the next reconcile may be before a failing schedule counts as deleted.
const LATE: Duration = Duration::from_secs(300);

/// Does what is due at this time.
///
/// # Errors
/// If the API server refuses. It is tried again then.
pub async fn reconcile(
    namespace: &str,
    name: &str,
    context: &Context,
    now: Timestamp,
) -> kube::Result<Requeue> {
    let schedules: Api<SyncBackupSchedule> = Api::namespaced(context.client.clone(), namespace);
    let found = schedules.get_opt(name).await?;
    let Some(schedule) = found.filter(|found| found.metadata.deletion_timestamp.is_none()) else {
        return Ok(Requeue::await_change());
    };
    let api: Api<SyncBackup> = Api::namespaced(context.client.clone(), namespace);
    let uid = first_uid(&schedules, &schedule).await?;
    let own = format!("{UID_LABEL}={uid}");
    let mut backups = api.list(&ListParams::default().labels(&own)).await?.items;
    backups.retain(|backup| {
        backup.labels().get(SyncBackup::SCHEDULE_LABEL) == schedule.metadata.name.as_ref()
    });
    let mut status = schedule.status.clone().unwrap_or_default();
    let mut pause = WHILE_WELL;
    let (is_ready, reason, message) = match plan::plan(&schedule, &backups, now) {
        Err(problem) => (false, "InvalidSpec", problem.to_string()),
        Ok(plan) => {
            if let Some(due) = plan.due {
                create(&api, &schedule, &uid, due).await?;
                status.last_schedule_time = Some(Time(due));
            }
            for backup in &plan.expired {
                if !is_needed(context, backup).await? {
                    expire(&api, backup).await?;
                }
            }
            status.last_successful_time = plan.last_success.or(status.last_successful_time);
            pause =
                pause.min(Duration::try_from(now.duration_until(plan.next)).unwrap_or_default());
            match plan.trouble {
                _ if schedule.spec.suspend => {
                    (true, "Suspended", "spec.suspend is true".to_owned())
                }
                Some((reason, backup)) => (false, reason, format!("see the SyncBackup {backup}")),
                None => (
                    true,
                    "Scheduled",
                    format!("the next backup is due at {}", plan.next),
                ),
            }
        }
    };
    let fails_for = (pause + LATE) * u32::from(!is_ready);
    metrics::get().schedule(namespace, name, fails_for);
    let generation = schedule.metadata.generation;
    status.observed_generation = generation;
    status.conditions = vec![Condition::after(
        &status.conditions,
        ConditionKind::Ready,
        is_ready,
        reason,
        &message,
        generation,
    )];
    if schedule.status.as_ref() != Some(&status) {
        let patch = Patch::Merge(json!({"status": status}));
        schedules
            .patch_status(name, &PatchParams::default(), &patch)
            .await?;
    }
    Ok(Requeue::requeue(pause))
}

/// Reads the annotation [`UID_LABEL`], or writes it.
async fn first_uid(
    api: &Api<SyncBackupSchedule>,
    schedule: &SyncBackupSchedule,
) -> kube::Result<String> {
    if let Some(uid) = schedule
        .annotations()
        .get(UID_LABEL)
        .filter(|uid| is_name(uid))
    {
        return Ok(uid.clone());
    }
    let uid = schedule.uid().unwrap_or_default();
    let patch = Patch::Merge(json!({"metadata": {"uid": uid, "annotations": {UID_LABEL: uid}}}));
    api.patch_metadata(&schedule.name_any(), &PatchParams::default(), &patch)
        .await?;
    Ok(uid)
}

/// The backup is named after its time, so creating it twice creates it once.
async fn create(
    api: &Api<SyncBackup>,
    schedule: &SyncBackupSchedule,
    uid: &str,
    due: Timestamp,
) -> kube::Result<()> {
    let name = format!("{}-{}", schedule.name_any(), due.strftime("%Y%m%d-%H%M"));
    let spec = SyncBackupSpec {
        cluster_ref: schedule.spec.cluster_ref.clone(),
        store: schedule.spec.store.clone(),
        timeout_seconds: schedule.spec.timeout_seconds,
        deletion_policy: Disposal::Retain,
    };
    let mut backup = SyncBackup::new(&name, spec);
    backup.labels_mut().extend([
        (SyncBackup::SCHEDULE_LABEL.to_owned(), schedule.name_any()),
        (UID_LABEL.to_owned(), uid.to_owned()),
    ]);
    backup
        .annotations_mut()
        .insert(BackupRecord::ANNOTATION.to_owned(), String::new());
    match api.create(&PostParams::default(), &backup).await {
        Err(kube::Error::Api(answer)) if answer.code == 409 => Ok(()),
        created => created.map(drop),
    }
}

/// Whether a cluster may still have to be restored from it.
async fn is_needed(context: &Context, backup: &SyncBackup) -> kube::Result<bool> {
    let clusters: Api<SyncCluster> = Api::namespaced(
        context.client.clone(),
        &backup.namespace().unwrap_or_default(),
    );
    let mut clusters = clusters.list(&ListParams::default()).await?.into_iter();
    Ok(clusters.any(|cluster| {
        let named = cluster
            .spec
            .bootstrap
            .and_then(|bootstrap| bootstrap.recovery.backup_ref);
        named.is_some_and(|named| named.name == backup.name_any())
            && !cluster.status.unwrap_or_default().is_available()
    }))
}

/// Deletes a backup with its file, unless it has changed since it was listed.
async fn expire(api: &Api<SyncBackup>, backup: &SyncBackup) -> kube::Result<()> {
    let name = backup.name_any();
    let metadata = finalizer::metadata(&backup.metadata, true);
    let patch =
        Patch::Merge(json!({"metadata": metadata, "spec": {"deletionPolicy": Disposal::Delete}}));
    let backup = api.patch(&name, &PatchParams::default(), &patch).await?;
    let this = Preconditions {
        uid: backup.uid(),
        resource_version: backup.resource_version(),
    };
    api.delete(&name, &DeleteParams::default().preconditions(this))
        .await?;
    tracing::info!(backup = name, namespace = backup.namespace(), "expired");
    Ok(())
}
