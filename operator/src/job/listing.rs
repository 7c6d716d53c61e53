//! Runs the Job that lists a store, for the kubectl plugin.
//!
//! Invariant: the Job is deleted afterwards; if the plugin is interrupted, it expires.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use k8s_openapi::api::{batch::v1::Job, core::v1::Pod};
use kube::{
    Api, Client, ResourceExt as _,
    api::{DeleteParams, ListParams, LogParams, ObjectMeta},
};

use super::{Images, Order, Progress, REMEDY, Task, manifest::CONTAINER, progress, start};
use crate::{
    crd::v1alpha1::{Source, Store},
    kubernetes,
    served::ask_served,
};

/// Enough to pull an image and to attach a volume.
const TIMEOUT_SECONDS: u32 = 300;
const POLL: Duration = Duration::from_secs(1);

fn refused(error: kube::Error) -> anyhow::Error {
    anyhow!(kubernetes::describe(&error))
}

/// A table of the backups in a store. `report` is told what keeps the Job from running.
///
/// # Errors
/// If the Job cannot be created, or fails.
pub async fn list_backups(
    client: &Client,
    namespace: &str,
    store: Store,
    images: &Images,
    report: fn(&str),
) -> anyhow::Result<String> {
    let object = ObjectMeta {
        name: Some("backups".to_owned()),
        namespace: Some(namespace.to_owned()),
        uid: Some(format!(
            "{:08x}",
            jiff::Timestamp::now().subsec_nanosecond()
        )),
        ..ObjectMeta::default()
    };
    let order = Order {
        task: Task::List,
        object: &object,
        owner: None,
        source: &Source {
            store,
            file: String::new(),
            sha256: None,
        },
        is_latest: false,
        selection: &[],
        cluster: ("", None),
        target: None,
        timeout_seconds: Some(TIMEOUT_SECONDS),
        images,
        assigns_users: ask_served(client).await.map_err(refused)?.assigns_users,
    };
    Box::pin(start(client, &order)).await.map_err(refused)?;
    let table = Box::pin(output(client, namespace, &object, report)).await;
    let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
    // If this fails, it expires.
    let _deleted = jobs
        .delete(&Task::List.job(&object), &DeleteParams::background())
        .await;
    table
}

async fn output(
    client: &Client,
    namespace: &str,
    object: &ObjectMeta,
    report: fn(&str),
) -> anyhow::Result<String> {
    let name = Task::List.job(object);
    let mut reported = String::new();
    loop {
        tokio::time::sleep(POLL).await;
        match progress(client, Task::List, object)
            .await
            .map_err(refused)?
        {
            Progress::Blocked(why) if why != reported => {
                report(why.trim_end_matches(REMEDY));
                reported = why;
            }
            Progress::Running | Progress::Blocked(_) => {}
            Progress::Absent => bail!("the Job {name} was deleted"),
            Progress::Failed(why) => bail!("cannot list the store: {why}"),
            Progress::Succeeded(_) => break,
        }
    }
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let own = ListParams::default()
        .labels(&format!("job-name={name}"))
        .fields("status.phase=Succeeded");
    let found = pods.list_metadata(&own).await.map_err(refused)?;
    let pod = found.items.first().context("the Job's pod was deleted")?;
    let log = LogParams {
        container: Some(CONTAINER.to_owned()),
        ..LogParams::default()
    };
    pods.logs(&pod.name_any(), &log).await.map_err(refused)
}
