//! Fills a new cluster from a backup, before any client can use it.
//!
//! Invariant: a restore begins only where no volume is known to hold data. That it is unfinished is noted at the
//! StatefulSet and the volumes, so an existing cluster is never restored over, and a half-restored one never opens.

use std::collections::BTreeMap;

use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::PersistentVolumeClaim};
use kube::{Api, Client, ResourceExt as _, api::ObjectMeta};

use super::{
    adoption::Adoption,
    apply::ApplyError,
    build::{CLUSTER_ID_ANNOTATION, RESTORING_ANNOTATION, admin_secret, owner, pod_host},
    observed::Ordinal,
    plan::{Refusal, Step, Waiting},
    ports::CLIENT_PORT,
    validate::Valid,
};
use crate::{
    context::Context,
    crd::v1alpha1::{Recovery, Source, SyncBackup, SyncCluster, SyncClusterSpec},
    job::{self, Order, Progress, Target, Task},
};

type Volumes = BTreeMap<Ordinal, PersistentVolumeClaim>;

/// A restore that is not finished.
#[derive(Debug)]
pub enum Restore {
    /// It starts from here once the cluster is up.
    Due(Box<Origin>),
    /// Its Job runs.
    Running,
    /// It cannot go on; why, in words.
    Blocked(String),
}

/// What a restore reads.
#[derive(Debug)]
pub struct Origin {
    source: Source,
    /// The source names a folder, of which the latest backup is restored if there is one.
    is_latest: bool,
}

impl Restore {
    /// The step of a cluster that is otherwise as wanted.
    pub(super) fn step(&self) -> Step {
        match self {
            Self::Due(_) | Self::Running => Step::Wait(Waiting::Restoring),
            Self::Blocked(why) => Step::Refuse(Refusal::NotRestored(why.clone())),
        }
    }
}

fn is_unfinished(set: Option<&StatefulSet>, volumes: &Volumes) -> bool {
    let kept = || {
        volumes
            .values()
            .filter(|claim| claim.metadata.deletion_timestamp.is_none())
    };
    let is_noted = |note: &str| kept().any(|claim| claim.annotations().contains_key(note));
    let Some(set) = set else {
        return is_noted(RESTORING_ANNOTATION) || !is_noted(CLUSTER_ID_ANNOTATION);
    };
    let is_stopped = set
        .spec
        .as_ref()
        .is_some_and(|spec| spec.replicas == Some(0));
    set.annotations().contains_key(RESTORING_ANNOTATION) || (is_stopped && kept().next().is_none())
}

/// What the Job is named after: the first volume, so that its success says nothing about later volumes.
fn subject(cluster: &SyncCluster, volumes: &Volumes) -> ObjectMeta {
    let first = volumes
        .get(&0)
        .filter(|claim| claim.metadata.deletion_timestamp.is_none());
    ObjectMeta {
        uid: first
            .and_then(|claim| claim.uid())
            .or_else(|| cluster.uid()),
        ..cluster.metadata.clone()
    }
}

/// What is left of the restore of a cluster that is new, or noted as unfinished. The `last` valid spec counts too, so
/// that an unreadable one opens nothing.
pub(super) async fn observe(
    client: &Client,
    cluster: &SyncCluster,
    last: Option<&SyncClusterSpec>,
    set: Option<&StatefulSet>,
    volumes: &Volumes,
    adoption: &Adoption,
) -> kube::Result<Option<Restore>> {
    let mut specs = [Some(&cluster.spec), last].into_iter().flatten();
    let bootstrap = specs.find_map(|spec| spec.bootstrap.as_ref());
    let Some(bootstrap) =
        bootstrap.filter(|_| adoption.has_new_volumes() || is_unfinished(set, volumes))
    else {
        return Ok(None);
    };
    let subject = subject(cluster, volumes);
    Ok(
        match job::progress(client, Task::Restore, &subject).await? {
            Progress::Succeeded(_) => None,
            Progress::Running => Some(Restore::Running),
            Progress::Blocked(why) => Some(Restore::Blocked(why)),
            Progress::Failed(why) => Some(Restore::Blocked(format!(
                "correct the cause, then delete the Job {} to try again: {why}",
                Task::Restore.job(&subject)
            ))),
            Progress::Absent => Some(match origin(client, cluster, &bootstrap.recovery).await? {
                Some(origin) => Restore::Due(Box::new(origin)),
                None => Restore::Blocked(
                    "spec.bootstrap.recovery.backupRef names no completed SyncBackup".to_owned(),
                ),
            }),
        },
    )
}

async fn origin(
    client: &Client,
    cluster: &SyncCluster,
    recovery: &Recovery,
) -> kube::Result<Option<Origin>> {
    let namespace = cluster.namespace().unwrap_or_default();
    if let Some(latest) = &recovery.latest {
        let own = format!("{namespace}/{}", cluster.name_any());
        let source = Source {
            store: latest.store.clone(),
            file: latest.cluster.clone().unwrap_or(own),
            sha256: None,
        };
        return Ok(Some(Origin {
            source,
            is_latest: true,
        }));
    }
    let file = |source| Origin {
        source,
        is_latest: false,
    };
    let Some(named) = &recovery.backup_ref else {
        return Ok(recovery.source.clone().map(file));
    };
    let backups: Api<SyncBackup> = Api::namespaced(client.clone(), &namespace);
    let backup = backups.get_opt(&named.name).await?;
    Ok(backup.and_then(SyncBackup::into_source).map(file))
}

/// Starts the Job. It goes to a pod, because the Service leads nowhere yet.
pub(super) async fn start(
    context: &Context,
    cluster: &SyncCluster,
    valid: &Valid,
    volumes: &Volumes,
    origin: &Origin,
) -> Result<(), ApplyError> {
    let host = pod_host(valid, &format!("{}-0", valid.name));
    let order = Order {
        task: Task::Restore,
        object: &subject(cluster, volumes),
        owner: Some(owner(&valid.name, &valid.uid)),
        source: &origin.source,
        is_latest: origin.is_latest,
        selection: &[],
        cluster: (&valid.name, Some(&valid.spec)),
        target: Some(Target {
            endpoint: format!("{host}:{CLIENT_PORT}"),
            secret: valid.tls.as_ref().map(|_| admin_secret(&valid.name)),
        }),
        timeout_seconds: None,
        images: &context.images,
        assigns_users: context.served().assigns_users,
    };
    let started = Box::pin(job::start(&context.client, &order)).await;
    started.map_err(|source| ApplyError::Refused {
        what: "Job of the restore",
        source: Box::new(source),
    })
}
