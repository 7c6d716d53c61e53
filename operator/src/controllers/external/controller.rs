//! When resources are reconciled: whenever their object changes, or the cluster that they wait for does.
//!
//! Invariant: as of clusters: one task at a time for each, longer and longer pauses where something fails, and
//! while nothing happens the API server is only asked about Secrets.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Instant,
};

use futures::{StreamExt as _, stream};
use kube::{
    Resource as _, ResourceExt as _,
    core::DeserializeGuard,
    runtime::{
        Controller, WatchStreamExt as _,
        controller::{self, Action as Requeue},
        reflector::{ObjectRef, Store},
        watcher,
    },
};
use tokio_util::sync::CancellationToken;

use super::{External, ReconcileError, reconcile, tenant};
use crate::{
    context::Context,
    controller::{
        pace::{self, LONGEST, api, retry_after},
        secret_poll,
    },
    crd::v1alpha1::{ServiceKind, Services, SyncCluster},
    health::Health,
};

/// An object, or that it cannot be read.
type Guarded<K> = DeserializeGuard<K>;
/// What each cluster last said about its services, its authorities and its published nodes, by namespace and name.
type Defaults = HashMap<(Option<String>, String), Option<(Services, String, Option<u32>)>>;

/// Reconciles the resources that objects of a namespace describe, or of all, until cancelled.
pub async fn run<K: External>(
    context: Arc<Context>,
    health: Arc<Health>,
    scope: Option<String>,
    stop: CancellationToken,
) {
    let (client, scope) = (&context.client, scope.as_deref());
    let objects = Controller::new(api::<Guarded<K>>(client, scope), watcher::Config::default());
    let (known, told) = (objects.store(), Arc::clone(&health));
    let clusters = api::<Guarded<SyncCluster>>(client, scope);
    let clusters = watcher(clusters, watcher::Config::default()).default_backoff();
    let mut defaults = Defaults::new();
    let changes = clusters.map(move |event| match event {
        Ok(event) => concerned(&known, &mut defaults, &event),
        Err(error) => {
            told.watch_ended(&error);
            Vec::new()
        }
    });
    let deleted = secret_poll::missing(client.clone(), objects.store(), secrets::<K>);
    objects
        .reconcile_on(deleted)
        .reconcile_on(changes.flat_map(stream::iter))
        .with_config(pace::config())
        .graceful_shutdown_on(stop.cancelled_owned())
        .run(timed::<K>, again::<K>, Arc::clone(&context))
        .for_each(|result| {
            // What a reconcile says is known already.
            if let Err(controller::Error::QueueError(error)) = &result {
                health.watch_ended(error);
            }
            if let Err(controller::Error::ObjectNotFound(gone)) = &result {
                context.succeeded(gone);
            }
            async {}
        })
        .await;
}

/// Objects that a change of their cluster concerns: those that are not as wanted yet, and may be now; and all, if it has
/// gone or has other defaults, because what they say may not be true any more.
fn concerned<K: External>(
    known: &Store<Guarded<K>>,
    defaults: &mut Defaults,
    change: &watcher::Event<Guarded<SyncCluster>>,
) -> Vec<ObjectRef<Guarded<K>>> {
    let (cluster, is_gone) = match change {
        watcher::Event::Apply(cluster) | watcher::Event::InitApply(cluster) => {
            (cluster, cluster.meta().deletion_timestamp.is_some())
        }
        watcher::Event::Delete(cluster) => (cluster, true),
        watcher::Event::Init => {
            // Deletions may have been missed.
            let objects = known.state();
            let read = objects.iter().filter_map(|object| object.0.as_ref().ok());
            let used: HashSet<_> = read.map(cluster_of).collect();
            defaults.retain(|cluster, _| used.contains(cluster));
            return Vec::new();
        }
        watcher::Event::InitDone => return Vec::new(),
    };
    let key = (cluster.namespace(), cluster.name_any());
    let concerns_all = if is_gone {
        defaults.remove(&key);
        true
    } else {
        let now = cluster.0.as_ref().ok().map(|read| {
            let status = read.status.as_ref().filter(|_| K::IS_ACCESS);
            let trust = status.map(|status| status.trust_revision.clone());
            // Users' Secrets then name pods as the gateway.
            let is_published = K::IS_ACCESS && read.spec.service.kind != ServiceKind::ClusterIP;
            let nodes = is_published.then_some(read.spec.nodes);
            (read.spec.services(), trust.unwrap_or_default(), nodes)
        });
        defaults
            .insert(key.clone(), now.clone())
            .is_some_and(|before| before != now)
    };
    let objects = known.state().into_iter();
    let concerned = objects.filter(|object| {
        let read = object.0.as_ref();
        read.is_ok_and(|read| cluster_of(read) == key && (concerns_all || !is_as_wanted(read)))
    });
    concerned
        .map(|object| ObjectRef::from_obj(&*object))
        .collect()
}

/// An object that is not as wanted may never have had its Secret.
fn secrets<K: External>(object: &Guarded<K>) -> Vec<String> {
    let ready = object.0.iter().filter(|read| is_as_wanted(*read));
    ready.filter_map(K::binding).map(str::to_owned).collect()
}

fn cluster_of<K: External>(object: &K) -> (Option<String>, String) {
    (
        Some(tenant::cluster_namespace(object).to_owned()),
        object.cluster().name.clone(),
    )
}

fn is_as_wanted<K: External>(object: &K) -> bool {
    let meta = object.meta();
    let conditions = object.status().into_iter();
    let mut conditions = conditions.flat_map(|status| &status.conditions);
    meta.deletion_timestamp.is_none()
        && conditions.any(|condition| {
            condition.status == "True" && condition.observed_generation == meta.generation
        })
}

fn named<K: External>(object: &Guarded<K>) -> ObjectRef<K> {
    ObjectRef::new(&object.name_any()).within(&object.namespace().unwrap_or_default())
}

async fn timed<K: External>(
    object: Arc<Guarded<K>>,
    context: Arc<Context>,
) -> Result<Requeue, ReconcileError> {
    let began = Instant::now();
    let this = named(&object);
    let reconciled = Box::pin(reconcile(&this, &context));
    let result = tokio::time::timeout(LONGEST, reconciled).await;
    let result = result.unwrap_or(Err(ReconcileError::Late(LONGEST)));
    let outcome = result
        .as_ref()
        .map_or_else(ReconcileError::category, |_| "ok");
    context.metrics.reconciled(outcome, began.elapsed());
    result
}

fn again<K: External>(
    object: Arc<Guarded<K>>,
    error: &ReconcileError,
    context: Arc<Context>,
) -> Requeue {
    let this = named(&object);
    let failures = context.failed(&this);
    tracing::warn!(object = %this, failures, %error, "a reconcile failed");
    Requeue::requeue(retry_after(failures))
}

#[cfg(test)]
mod tests;
