//! When backups, their schedules and restores are reconciled.
//!
//! Invariant: a watch only says which object has changed; each reconcile reads it anew. Only metrics use its copies.

use std::{sync::Arc, time::Instant};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture};
use k8s_openapi::jiff::Timestamp;
use kube::{
    ResourceExt as _,
    api::{ApiResource, DynamicObject},
    runtime::{
        Controller,
        controller::{self, Action as Requeue},
        reflector::{ObjectRef, Store},
        watcher,
    },
};
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;

use super::{
    dynamic_api,
    pace::{self, LAST_RETRY, LONGEST},
};
use crate::{
    context::Context,
    controllers::{backup, restore, schedule},
    crd::v1alpha1::{SyncBackup, SyncBackupSchedule, SyncRestore},
    health::Health,
    metrics::BackupAges,
};

/// Reconciles the object of a namespace and a name.
type Reconcile = for<'a> fn(&'a str, &'a str, &'a Context) -> BoxFuture<'a, kube::Result<Requeue>>;

/// Reconciles those of a namespace, or of all, until cancelled.
pub(super) async fn run(
    context: &Arc<Context>,
    health: &Health,
    scope: Option<&str>,
    stop: &CancellationToken,
) {
    let api = |kind: &ApiResource| dynamic_api(&context.client, scope, kind);
    let of = |kind: &ApiResource| {
        Controller::new_with(api(kind), watcher::Config::default(), kind.clone())
            .with_config(pace::config())
            .graceful_shutdown_on(stop.clone().cancelled_owned())
    };
    let backup = ApiResource::erase::<SyncBackup>(&());
    let schedule = ApiResource::erase::<SyncBackupSchedule>(&());
    let scheduled = watcher::Config::default().labels(SyncBackup::SCHEDULE_LABEL);
    let schedules =
        of(&schedule).watches_with(api(&backup), backup.clone(), scheduled, move |backup| {
            let name = backup.labels().get(SyncBackup::SCHEDULE_LABEL)?;
            Some(ObjectRef::new_with(name, schedule.clone()).within(&backup.namespace()?))
        });
    let backups = of(&backup);
    let ages = ages(schedules.store(), backups.store());
    context.metrics.report_backups(&ages);
    let backups = drive(backups, context, health, |namespace, name, context| {
        backup::reconcile(namespace, name, context).boxed()
    });
    let schedules = drive(schedules, context, health, |namespace, name, context| {
        schedule::reconcile(namespace, name, context, Timestamp::now()).boxed()
    });
    let restores = async {
        if context.served().restores {
            let restores = of(&ApiResource::erase::<SyncRestore>(&()));
            let reconcile: Reconcile =
                |namespace, name, context| restore::reconcile(namespace, name, context).boxed();
            drive(restores, context, health, reconcile).await;
        }
    };
    futures::future::join3(backups, schedules, restores).await;
}

/// Reads what the watches have seen, so a scrape costs the API server nothing.
fn ages(schedules: Store<DynamicObject>, backups: Store<DynamicObject>) -> Arc<BackupAges> {
    Arc::new(move || {
        schedule::age::ages(&readable(&schedules), &readable(&backups), Timestamp::now())
    })
}

fn readable<K: DeserializeOwned>(seen: &Store<DynamicObject>) -> Vec<K> {
    let objects = seen.state().into_iter();
    let typed =
        objects.map(|object| serde_json::to_value(&*object).and_then(serde_json::from_value::<K>));
    typed.flatten().collect()
}

async fn drive(
    objects: Controller<DynamicObject>,
    context: &Arc<Context>,
    health: &Health,
    reconcile: Reconcile,
) {
    let timed = move |object: Arc<DynamicObject>, context: Arc<Context>| async move {
        let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
        let began = Instant::now();
        let result = tokio::time::timeout(LONGEST, reconcile(&namespace, &name, &context)).await;
        let result = result.unwrap_or_else(|late| Err(kube::Error::Service(late.into())));
        let outcome = if result.is_ok() { "ok" } else { "kubernetes" };
        context.metrics.reconciled(outcome, began.elapsed());
        result.inspect_err(|error| tracing::warn!(namespace, name, %error, "a reconcile failed"))
    };
    objects
        .run(
            timed,
            |_, _, _| Requeue::requeue(LAST_RETRY),
            Arc::clone(context),
        )
        .for_each(|result| {
            if let Err(controller::Error::QueueError(error)) = &result {
                health.watch_ended(error);
            }
            async {}
        })
        .await;
}
