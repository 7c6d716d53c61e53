//! Reconciles a `SyncBackup`: one Job saves it, and another may delete it.
//!
//! Invariants: a backup that has ended never runs again, even if its object is restored. Its file is named after its
//! first unique id, so it can neither overwrite nor delete another's.

mod restored;

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::{
    Api, Client, Resource as _, ResourceExt as _,
    api::{Patch, PatchParams},
    runtime::{controller::Action as Requeue, events::EventType},
};
use serde_json::json;

use crate::{
    context::Context,
    controllers::cluster::{
        apply::is_end_of_namespace,
        build::{CLUSTER_ID_ANNOTATION, admin_secret, speaks_tls},
        certificates::internal_host,
        ports::CLIENT_PORT,
    },
    crd::v1alpha1::{
        BackupPhase, BackupRecord, BackupStatus, Condition, ConditionKind, Disposal, Source,
        SyncBackup, SyncCluster,
    },
    events, finalizer,
    job::{self, Order, Progress, Target, Task},
    kubernetes,
    transfer::Receipt,
};
use restored::Original;

/// How often a running Job is looked at. Jobs are not watched: that would take the right to list them all.
pub(super) const WHILE_RUNNING: Duration = Duration::from_secs(5);
/// How often an obstacle is looked at.
pub(super) const WHILE_BLOCKED: Duration = Duration::from_secs(30);
/// The reason while a Job has no pod that runs.
pub(super) const JOB_BLOCKED: &str = "JobBlocked";
/// Why no Job starts yet.
pub(super) const UNAVAILABLE: &str =
    "the SyncCluster that spec.clusterRef names is missing or not available";
/// Velero puts it on all that it restores.
pub(super) const VELERO_LABEL: &str = "velero.io/restore-name";

/// Takes a backup one step further.
///
/// # Errors
/// If the API server refuses. It is tried again then.
pub async fn reconcile(namespace: &str, name: &str, context: &Context) -> kube::Result<Requeue> {
    let api: Api<SyncBackup> = Api::namespaced(context.client.clone(), namespace);
    let Some(backup) = api.get_opt(name).await? else {
        return Ok(Requeue::await_change());
    };
    let is_held = finalizer::is_held(&backup.metadata);
    let is_deleted = backup.metadata.deletion_timestamp.is_some();
    let takes_file = backup.spec.deletion_policy == Disposal::Delete;
    // A copy in another namespace shares its file with the original.
    let owns_file = backup.file().starts_with(&format!("{namespace}/"));
    let phase = backup.phase();
    let run = Run {
        context,
        namespace,
        api,
        backup,
    };
    match phase {
        _ if is_deleted && !is_held => Ok(Requeue::await_change()),
        BackupPhase::Completed if is_deleted && takes_file && owns_file => {
            match Box::pin(run.delete()).await {
                Err(error)
                    if finalizer::is_stranded(&context.client, &run.backup.metadata, &error)
                        .await =>
                {
                    run.hold(false).await
                }
                done => done,
            }
        }
        _ if is_deleted => run.hold(false).await,
        _ if is_held != takes_file => run.hold(takes_file).await,
        BackupPhase::Pending | BackupPhase::Running => Box::pin(run.save()).await,
        BackupPhase::Completed | BackupPhase::Failed => {
            run.write(run.status(phase)).await?;
            Ok(Requeue::await_change())
        }
    }
}

pub(super) fn is_available(cluster: &SyncCluster) -> bool {
    matches!(&cluster.status, Some(status) if status.is_available())
}

/// How a Job reaches a cluster that is available.
pub(super) async fn target(
    client: &Client,
    namespace: &str,
    cluster: &SyncCluster,
) -> kube::Result<Target> {
    let name = cluster.name_any();
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), namespace);
    let pod = sets
        .get(&name)
        .await?
        .spec
        .and_then(|set| set.template.spec);
    let tls = cluster.spec.tls.as_ref();
    let endpoint = if tls.is_some_and(|tls| tls.client_ports_secret().is_some()) {
        format!("{}:{CLIENT_PORT}", internal_host(&name, namespace))
    } else {
        let status = cluster.status.as_ref();
        status.map(|it| it.endpoint.clone()).unwrap_or_default()
    };
    let secret = pod.filter(speaks_tls).map(|_| admin_secret(&name));
    Ok(Target { endpoint, secret })
}

struct Run<'a> {
    context: &'a Context,
    namespace: &'a str,
    api: Api<SyncBackup>,
    backup: SyncBackup,
}

impl Run<'_> {
    async fn save(&self) -> kube::Result<Requeue> {
        match restored::original(&self.backup) {
            Some(Original::Ended(status)) => {
                self.write(status).await?;
                return Ok(Requeue::requeue(Duration::ZERO));
            }
            Some(Original::Unknown(why)) => {
                return self
                    .report(self.status(BackupPhase::Failed), "OutcomeUnknown", &why)
                    .await;
            }
            None => {}
        }
        let metadata = &self.backup.metadata;
        match job::progress(&self.context.client, Task::Save, metadata).await? {
            Progress::Absent => self.begin().await,
            Progress::Running => {
                let words = format!("the Job {} saves it", Task::Save.job(metadata));
                self.report(self.status(BackupPhase::Running), "Running", &words)
                    .await
            }
            Progress::Blocked(why) => {
                self.report(self.status(BackupPhase::Running), JOB_BLOCKED, &why)
                    .await
            }
            Progress::Failed(why) => {
                let why = self.with_obstacle(why);
                self.report(self.status(BackupPhase::Failed), "BackupFailed", &why)
                    .await
            }
            Progress::Succeeded(words) => {
                // Unknown if somebody has deleted the pod.
                let receipt = serde_json::from_str::<Receipt>(&words).ok();
                let (bytes, sha256) = receipt
                    .map(|receipt| (receipt.bytes, receipt.sha256))
                    .unzip();
                let status = BackupStatus {
                    file: Some(self.backup.file()),
                    bytes,
                    sha256,
                    ..self.status(BackupPhase::Completed)
                };
                // A restored object repeats this, when its file may have expired.
                let saved = format!(
                    "it was saved; `kubectl lockstep --namespace {} backups` lists what its store has now",
                    self.backup.namespace().unwrap_or_default()
                );
                self.report(status, "Completed", &saved).await
            }
        }
    }

    /// A Job that has timed out says no more than that, and its pod is deleted.
    fn with_obstacle(&self, failure: String) -> String {
        let mut conditions = self
            .backup
            .status
            .iter()
            .flat_map(|status| &status.conditions);
        match conditions.find(|condition| condition.reason == JOB_BLOCKED) {
            Some(blocked) => format!(
                "{failure}; before that, {}",
                blocked.message.trim_end_matches(job::REMEDY)
            ),
            None => failure,
        }
    }

    async fn begin(&self) -> kube::Result<Requeue> {
        let (store, cluster) = (&self.backup.spec.store, self.cluster().await?);
        let is_encrypted = cluster
            .as_ref()
            .is_some_and(|cluster| cluster.spec.encryption.is_some());
        let exposes = (is_encrypted && store.encryption.is_none())
            .then_some("set encryption, because the cluster is encrypted");
        if let Some(problem) = store.problem().or(exposes) {
            let why =
                format!("spec.store: {problem}. It cannot change, so create a new SyncBackup");
            return self
                .report(self.status(BackupPhase::Failed), "InvalidSpec", &why)
                .await;
        }
        let pending = self.status(BackupPhase::Pending);
        let Some(cluster) = cluster.filter(is_available) else {
            return self
                .report(pending, "ClusterUnavailable", UNAVAILABLE)
                .await;
        };
        let cluster_id = cluster.annotations().get(CLUSTER_ID_ANNOTATION).cloned();
        if cluster_id.is_some() && pending.cluster_id != cluster_id {
            // Flux and Helm take a status that is up to date and has no `Ready` for success.
            let unready = Condition::after(
                &pending.conditions,
                ConditionKind::Ready,
                false,
                "Pending",
                "its Job is about to be created",
                pending.observed_generation,
            );
            self.write(BackupStatus {
                cluster_id,
                conditions: vec![unready],
                ..pending
            })
            .await?;
            return Ok(Requeue::requeue(WHILE_RUNNING));
        }
        let target = target(&self.context.client, self.namespace, &cluster).await?;
        match self.start(Task::Save, Some(&cluster), Some(target)).await {
            Ok(()) => Ok(Requeue::requeue(Duration::ZERO)),
            Err(error) => {
                self.report(pending, "JobRefused", &kubernetes::describe(&error))
                    .await
            }
        }
    }

    async fn delete(&self) -> kube::Result<Requeue> {
        let why =
            match job::progress(&self.context.client, Task::Delete, &self.backup.metadata).await? {
                Progress::Succeeded(_) => return self.hold(false).await,
                Progress::Running => return Ok(Requeue::requeue(WHILE_RUNNING)),
                Progress::Failed(why) | Progress::Blocked(why) => why,
                Progress::Absent => match self
                    .start(Task::Delete, self.cluster().await?.as_ref(), None)
                    .await
                {
                    Ok(()) => return Ok(Requeue::requeue(WHILE_RUNNING)),
                    // That is when backups are needed most.
                    Err(error) if is_end_of_namespace(&error) => return self.hold(false).await,
                    Err(error) => kubernetes::describe(&error),
                },
            };
        let why = format!(
            "its file was not deleted; set spec.deletionPolicy to Retain to leave it: {why}"
        );
        self.report(self.status(BackupPhase::Completed), "NotDeleted", &why)
            .await
    }

    async fn cluster(&self) -> kube::Result<Option<SyncCluster>> {
        let clusters = Api::namespaced(self.context.client.clone(), self.namespace);
        clusters.get_opt(&self.backup.spec.cluster_ref.name).await
    }

    async fn start(
        &self,
        task: Task,
        cluster: Option<&SyncCluster>,
        target: Option<Target>,
    ) -> kube::Result<()> {
        let spec = &self.backup.spec;
        let order = Order {
            task,
            object: &self.backup.metadata,
            // Kubernetes may delete at once whatever a deleted object owns.
            owner: self.backup.owner_ref(&()).filter(|_| task != Task::Delete),
            source: &Source {
                store: spec.store.clone(),
                file: self.backup.file(),
                sha256: None,
            },
            is_latest: false,
            selection: &[],
            cluster: (&spec.cluster_ref.name, cluster.map(|cluster| &cluster.spec)),
            target,
            timeout_seconds: Some(spec.timeout_seconds.unwrap_or(SyncBackup::TIMEOUT_SECONDS)),
            images: &self.context.images,
            assigns_users: self.context.served().assigns_users,
        };
        Box::pin(job::start(&self.context.client, &order)).await
    }

    async fn hold(&self, is_held: bool) -> kube::Result<Requeue> {
        let patch =
            Patch::Merge(json!({"metadata": finalizer::metadata(&self.backup.metadata, is_held)}));
        self.api
            .patch(&self.backup.name_any(), &PatchParams::default(), &patch)
            .await?;
        Ok(Requeue::await_change())
    }

    /// The status so far, in this phase and for this generation.
    fn status(&self, phase: BackupPhase) -> BackupStatus {
        let mut status = self.backup.status.clone().unwrap_or_default();
        status.phase = phase;
        status.observed_generation = self.backup.metadata.generation;
        for condition in &mut status.conditions {
            condition.observed_generation = status.observed_generation;
        }
        status
    }

    /// Writes the status, and publishes a new reason.
    async fn report(
        &self,
        mut status: BackupStatus,
        reason: &'static str,
        message: &str,
    ) -> kube::Result<Requeue> {
        let (phase, before) = (status.phase, &status.conditions);
        let is_new = before.iter().all(|was| was.reason != reason);
        let is_stored = phase == BackupPhase::Completed;
        status.conditions = vec![Condition::after(
            before,
            ConditionKind::Ready,
            is_stored,
            reason,
            message,
            status.observed_generation,
        )];
        self.write(status).await?;
        if is_new {
            let kind = if matches!(reason, "Running" | "Completed") {
                EventType::Normal
            } else {
                self.context.metrics.refusal(reason);
                EventType::Warning
            };
            events::publish(
                &self.context.recorder,
                &self.backup.object_ref(&()),
                kind,
                reason,
                message,
            )
            .await;
        }
        Ok(Requeue::requeue(if phase == BackupPhase::Running {
            WHILE_RUNNING
        } else {
            WHILE_BLOCKED
        }))
    }

    /// Copies a status into the annotation. Returns the object's resource version afterwards.
    async fn record(&self, status: &BackupStatus) -> kube::Result<Option<String>> {
        let version = self.backup.resource_version();
        let text = if status.phase == BackupPhase::Pending {
            String::new()
        } else {
            serde_json::to_string(&self.backup.record_of(status.clone()))
                .map_err(kube::Error::SerdeError)?
        };
        if self.backup.annotations().get(BackupRecord::ANNOTATION) == Some(&text) {
            return Ok(version);
        }
        let patch = Patch::Merge(
            json!({"metadata": {"resourceVersion": version, "annotations": {(BackupRecord::ANNOTATION): text}}}),
        );
        let name = self.backup.name_any();
        let patched = self
            .api
            .patch_metadata(&name, &PatchParams::default(), &patch)
            .await?;
        Ok(patched.metadata.resource_version)
    }

    async fn write(&self, status: BackupStatus) -> kube::Result<()> {
        let version = self.record(&status).await?;
        if self.backup.status.as_ref() != Some(&status) {
            let patch =
                Patch::Merge(json!({"metadata": {"resourceVersion": version}, "status": status}));
            self.api
                .patch_status(&self.backup.name_any(), &PatchParams::default(), &patch)
                .await?;
        }
        Ok(())
    }
}
