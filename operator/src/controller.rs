//! When clusters are reconciled: whenever something changes that belongs to them. What they hold is reconciled beside
//! them, by [`external::controller`].
//!
//! Invariant: a cluster is reconciled by one task at a time, and a failing one waits longer and longer,
//! up to a bound, while the others go on: also if it cannot even be read, because its definition is of
//! another version than the operator. What the API server serves anew is watched without a restart.

mod backups;
pub(crate) mod pace;
pub(crate) mod secret_poll;

use std::{
    future::ready,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::{join_all, join3, join5},
    stream,
};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{PersistentVolumeClaim, Pod, Service, ServiceAccount},
    networking::v1::NetworkPolicy,
};
use kube::{
    Api, Client, ResourceExt as _,
    api::{ApiResource, DynamicObject},
    core::DeserializeGuard,
    runtime::{
        Controller,
        controller::{self, Action as Requeue},
        reflector::{ObjectRef, Store},
        watcher,
    },
};
use tokio::sync::{broadcast, mpsc};
use tokio_util::sync::CancellationToken;

use self::pace::{LONGEST, api, retry_after};
use crate::{
    context::Context,
    controllers::{
        cluster::{
            self, ReconcileError,
            build::{
                CLUSTER_LABEL, INSTANCE_LABEL, MANAGED_BY_LABEL, MANAGER, pod_monitor_resource,
            },
            machines,
        },
        external::{self, External},
    },
    crd::v1alpha1::{SyncCache, SyncCluster, SyncQueue, SyncSchedule, SyncTopic, SyncUser},
    health::Health,
    served::Served,
};

/// A cluster, or that it cannot be read.
type Guarded = DeserializeGuard<SyncCluster>;

/// What claims of all clusters have in common.
const NODES: &str = "app.kubernetes.io/name=lockstep,app.kubernetes.io/component=node";
/// Changes that members reported and that a namespace's controller has not taken up yet.
const CHANGES: usize = 256;
/// How often the zones of the pods' machines are read. A watch would report every change of every machine.
const REREAD_ZONES: Duration = Duration::from_secs(60);

/// Reconciles the clusters of these namespaces (none named: of all) until cancelled, and returns when
/// the reconciles under way have ended.
pub async fn run(
    context: Arc<Context>,
    health: Arc<Health>,
    namespaces: &[String],
    mut changes: mpsc::Receiver<ObjectRef<SyncCluster>>,
    stop: CancellationToken,
) {
    let (spread, _) = broadcast::channel(CHANGES);
    let distribute = async {
        while let Some(cluster) = changes.recv().await {
            // Fails only while nobody listens yet.
            let _ = spread.send(cluster);
        }
    };
    let scopes = scopes(namespaces);
    let control = async {
        let mut serves = context.watch_served();
        while !stop.is_cancelled() {
            let served = *serves.borrow_and_update();
            let until = stop.child_token();
            let controllers = scopes.iter().map(|scope| {
                let (context, health) = (Arc::clone(&context), Arc::clone(&health));
                let scope = scope.clone();
                let changes = spread.subscribe();
                control(context, health, scope, served, changes, until.clone())
            });
            let queues = scopes
                .iter()
                .filter(|_| served.queues)
                .map(|scope| held::<SyncQueue>(&context, &health, scope.as_deref(), &until));
            let topics = scopes
                .iter()
                .filter(|_| served.topics)
                .map(|scope| held::<SyncTopic>(&context, &health, scope.as_deref(), &until));
            let schedules = scopes
                .iter()
                .filter(|_| served.schedules)
                .map(|scope| held::<SyncSchedule>(&context, &health, scope.as_deref(), &until));
            let queues = join3(join_all(queues), join_all(topics), join_all(schedules));
            let caches = scopes
                .iter()
                .filter(|_| served.caches)
                .map(|scope| held::<SyncCache>(&context, &health, scope.as_deref(), &until));
            let users = scopes
                .iter()
                .filter(|_| served.users)
                .map(|scope| held::<SyncUser>(&context, &health, scope.as_deref(), &until));
            let backups = scopes
                .iter()
                .filter(|_| served.backups)
                .map(|scope| backups::run(&context, &health, scope.as_deref(), &until));
            let another = async {
                // The context outlives this.
                let _ = serves.changed().await;
                tracing::info!("the API server serves other kinds than before: watching anew");
                until.cancel();
                std::future::pending::<()>().await;
            };
            tokio::select! {
                _ = join5(join_all(controllers), queues, join_all(caches), join_all(users), join_all(backups)) => {}
                () = another => {}
            }
        }
    };
    tokio::select! {
        () = control => {}
        () = distribute => {}
    }
}

/// What is watched: each of these namespaces, or all as one.
fn scopes(namespaces: &[String]) -> Vec<Option<String>> {
    if namespaces.is_empty() {
        return vec![None];
    }
    namespaces.iter().cloned().map(Some).collect()
}

/// Reconciles what clusters hold, of one kind.
fn held<K: External>(
    context: &Arc<Context>,
    health: &Arc<Health>,
    scope: Option<&str>,
    until: &CancellationToken,
) -> impl Future<Output = ()> + use<K> {
    let (context, health) = (Arc::clone(context), Arc::clone(health));
    external::controller::run::<K>(context, health, scope.map(str::to_owned), until.clone())
}

fn dynamic_api(client: &Client, scope: Option<&str>, resource: &ApiResource) -> Api<DynamicObject> {
    match scope {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, resource),
        None => Api::all_with(client.clone(), resource),
    }
}

async fn control(
    context: Arc<Context>,
    health: Arc<Health>,
    scope: Option<String>,
    served: Served,
    changes: broadcast::Receiver<ObjectRef<SyncCluster>>,
    stop: CancellationToken,
) {
    let client = &context.client;
    let scope = scope.as_deref();
    let ours = watcher::Config::default().labels(&format!("{MANAGED_BY_LABEL}={MANAGER}"));
    // StatefulSets make claims with the labels that select pods.
    let nodes = watcher::Config::default().labels(NODES);
    let here = scope.map(str::to_owned);
    let changes = stream::unfold(changes, |mut changes| async {
        loop {
            match changes.recv().await {
                Ok(cluster) => return Some((cluster, changes)),
                // The sentinel tells again what was missed.
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => return None,
            }
        }
    });
    let changes = changes.filter(move |it| ready(here.is_none() || it.namespace == here));
    let changes = changes.map(|cluster| guarded(&cluster));
    // Of kinds that are not served everywhere, those that are.
    let budgets = served.budget.resource();
    let monitors = served.pod_monitor.then(pod_monitor_resource);
    let dynamic = [Some(budgets), monitors].into_iter().flatten();
    let clusters = Controller::new(api::<Guarded>(client, scope), watcher::Config::default());
    let deleted = lacking_secrets(Arc::clone(&context), clusters.store());
    let rezoned = changing_zones(Arc::clone(&context), clusters.store());
    dynamic
        .fold(clusters, |controller, resource| {
            let objects = dynamic_api(client, scope, &resource);
            controller.owns_with(objects, resource, ours.clone())
        })
        .with_config(pace::config())
        .owns(api::<StatefulSet>(client, scope), ours.clone())
        .owns(api::<Service>(client, scope), ours.clone())
        .owns(api::<ServiceAccount>(client, scope), ours.clone())
        .owns(api::<NetworkPolicy>(client, scope), ours.clone())
        .watches(api::<PersistentVolumeClaim>(client, scope), nodes, instance)
        .watches(api::<Pod>(client, scope), ours, instance)
        .reconcile_on(changes)
        .reconcile_on(deleted)
        .reconcile_on(rezoned)
        .graceful_shutdown_on(stop.cancelled_owned())
        .run(reconcile, again, Arc::clone(&context))
        .for_each(|result| {
            // What a reconcile says is known already.
            if let Err(controller::Error::QueueError(error)) = &result {
                health.watch_ended(error);
            }
            if let Err(controller::Error::ObjectNotFound(gone)) = &result {
                let namespace = gone.namespace.as_deref().unwrap_or_default();
                let gone = ObjectRef::new(&gone.name).within(namespace);
                context.sentinel.forget(&gone);
                context.memory.forget(&gone);
                context.metrics.forget(&gone);
                context.succeeded(&gone);
            }
            async {}
        })
        .await;
}

fn lacking_secrets(
    context: Arc<Context>,
    clusters: Store<Guarded>,
) -> impl Stream<Item = ObjectRef<Guarded>> + Send + 'static {
    secret_poll::missing(
        context.client.clone(),
        clusters,
        move |cluster: &Guarded| context.memory.secrets(&named(cluster)),
    )
}

/// Yields, again and again, the clusters with a machine whose zone is not what their last reconcile saw.
fn changing_zones(
    context: Arc<Context>,
    clusters: Store<Guarded>,
) -> impl Stream<Item = ObjectRef<Guarded>> + Send + 'static {
    let ticks = stream::repeat(REREAD_ZONES).then(tokio::time::sleep);
    let rounds = ticks.then(move |()| {
        let mut seen = Vec::new();
        for cluster in clusters.state() {
            let this = named(&cluster);
            seen.push((guarded(&this), context.memory.sites(&this)));
        }
        let client = context.client.clone();
        async move { machines::rezoned(&client, seen).await }.boxed()
    });
    rounds.flat_map(stream::iter)
}

/// The cluster that an object belongs to, by its label.
fn instance<K: kube::Resource>(object: K) -> Option<ObjectRef<Guarded>> {
    let labels = object.labels();
    let name = labels.get(INSTANCE_LABEL).or(labels.get(CLUSTER_LABEL))?;
    Some(ObjectRef::new(name).within(&object.namespace()?))
}

fn guarded(cluster: &ObjectRef<SyncCluster>) -> ObjectRef<Guarded> {
    ObjectRef::new(&cluster.name).within(cluster.namespace.as_deref().unwrap_or_default())
}

fn named(cluster: &Guarded) -> ObjectRef<SyncCluster> {
    ObjectRef::new(&cluster.name_any()).within(&cluster.namespace().unwrap_or_default())
}

/// A reconcile, which ends where it is if it takes too long.
async fn in_time(
    reconciled: impl Future<Output = Result<Requeue, ReconcileError>>,
) -> Result<Requeue, ReconcileError> {
    let result = tokio::time::timeout(LONGEST, reconciled).await;
    result.unwrap_or_else(|_| {
        let why = format!("not done within {} s", LONGEST.as_secs());
        Err(ReconcileError::Failed(why))
    })
}

async fn reconcile(
    cluster: Arc<Guarded>,
    context: Arc<Context>,
) -> Result<Requeue, ReconcileError> {
    let began = Instant::now();
    let result = match &cluster.0 {
        Ok(read) => {
            let read = Arc::new(read.clone());
            in_time(Box::pin(cluster::reconcile(read, Arc::clone(&context)))).await
        }
        Err(unread) => in_time(Box::pin(cluster::report_unreadable(unread, &context))).await,
    };
    let outcome = match &result {
        Ok(_) => {
            context.succeeded(&named(&cluster));
            "ok"
        }
        Err(error) => error.category(),
    };
    context.metrics.reconciled(outcome, began.elapsed());
    result
}

fn again(cluster: Arc<Guarded>, error: &ReconcileError, context: Arc<Context>) -> Requeue {
    let failures = context.failed(&named(&cluster));
    tracing::warn!(cluster = %cluster.name_any(), namespace = ?cluster.namespace(), failures, %error, "a reconcile failed");
    Requeue::requeue(retry_after(failures))
}

#[cfg(test)]
mod tests;
