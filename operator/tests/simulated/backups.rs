//! Backups, their schedules, and clusters that start from one. The tests play the Jobs.

use kube::Client;
use lockstep_operator::controllers::{backup, schedule};
use serde_json::{Value, json};

use crate::{
    objects::{condition, degraded},
    operator, settle,
    upkeep::cluster,
    world::Shared,
};

pub(crate) fn store() -> Value {
    json!({"s3": {"bucket": "b", "prefix": "p/"}})
}

/// Ends the Jobs that run; gives the verb and the file of each.
pub(crate) fn end_jobs(world: &Shared, end: &str) -> Vec<String> {
    let mut world = world.lock();
    let running = world
        .list("jobs")
        .into_iter()
        .filter(|job| job["status"].is_null());
    let ended = running.map(|job| {
        let status = json!({"status": {"conditions": [{"type": end, "status": "True"}]}});
        world
            .patch_status("jobs", job["metadata"]["name"].as_str().unwrap(), &status)
            .unwrap();
        let container = &job["spec"]["template"]["spec"]["containers"][0];
        [&container["command"][2], &container["args"][0]]
            .map(|word| word.as_str().unwrap())
            .join(" ")
    });
    ended.collect()
}

/// New operators reconcile everything at noon of a day, again and again; gives the Jobs that ran.
pub(crate) async fn day(world: &Shared, client: &Client, day: u32, end: &str) -> Vec<String> {
    let now = format!("2026-01-{day:02}T12:00:00Z").parse().unwrap();
    let mut ran = Vec::new();
    for _ in 0..8 {
        let context = operator(client, world);
        Box::pin(schedule::reconcile("default", "daily", &context, now))
            .await
            .unwrap();
        let backups = world.lock().list("syncbackups");
        for found in backups {
            let name = found["metadata"]["name"].as_str().unwrap();
            Box::pin(backup::reconcile("default", name, &context))
                .await
                .unwrap();
        }
        ran.extend(end_jobs(world, end));
    }
    ran
}

#[tokio::test]
async fn only_a_newer_backup_costs_an_older_its_file() {
    let (world, client, members) = cluster(10, json!({})).await;
    let daily = |uid: &str| {
        json!({
            "metadata": {"name": "daily", "namespace": "default", "uid": uid, "creationTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"clusterRef": {"name": "demo"}, "schedule": "0 3 * * *", "store": store(), "retention": {"keepLast": 1}},
        })
    };
    world
        .lock()
        .plant("syncbackupschedules/daily", daily("first"));
    let first = day(&world, &client, 1, "Complete").await;
    assert!(
        first[0].starts_with("save --file=p/default/demo/daily-20260101-0300-"),
        "{first:?}"
    );
    assert_eq!(day(&world, &client, 2, "Failed").await.len(), 1);
    let found = world.lock().get("syncbackupschedules", "daily").unwrap();
    assert_eq!(condition(&found, "Ready").unwrap()[1], "BackupFailed");
    let third = day(&world, &client, 3, "Complete").await;
    assert_eq!(third[1..], [first[0].replace("save", "delete")]);
    assert_eq!(world.lock().list("syncbackups").len(), 2);

    // A new schedule of the same name, and a backup that is deleted by hand.
    world
        .lock()
        .plant("syncbackupschedules/daily", daily("second"));
    assert_eq!(day(&world, &client, 4, "Complete").await.len(), 1);
    world.lock().uproot("syncbackups/daily-20260103-0300");
    let (last, policy) = (
        "daily-20260104-0300",
        json!({"spec": {"deletionPolicy": "Delete"}}),
    );
    world
        .lock()
        .patch("syncbackups", last, &policy, false, false)
        .unwrap();
    assert_eq!(day(&world, &client, 4, "Complete").await.len(), 0);

    world.lock().end_namespace();
    world.lock().uproot(&format!("syncbackups/{last}"));
    assert_eq!(day(&world, &client, 4, "Complete").await.len(), 0);
    assert!(world.lock().get("syncbackups", last).is_err());
    members.abort();
}

pub(crate) fn bootstrap() -> Value {
    json!({"bootstrap": {"recovery": {"source": {"store": store(), "file": "f"}}}})
}

#[track_caller]
pub(crate) fn assert_open(world: &Shared, is_open: bool) {
    let world = world.lock();
    let service = world.get("services", "demo").unwrap();
    assert_eq!(
        service["spec"]["selector"]["lockstep.dev/closed"].is_null(),
        is_open
    );
    assert_eq!(
        condition(&world.cluster(), "Available").unwrap()[0] == "True",
        is_open
    );
}

#[tokio::test]
async fn a_cluster_opens_only_once_it_is_restored() {
    let (world, client, members) = cluster(11, bootstrap()).await;
    assert_open(&world, false);
    assert_eq!(end_jobs(&world, "Failed"), ["restore --file=p/f"]);
    settle(&world, &client, "a restore that fails").await;
    assert_eq!(degraded(&world.lock().cluster()), Some("NotRestored"));
    world.lock().delete_cluster(false, &json!({}));
    settle(&world, &client, "a new object on half-restored volumes").await;
    assert_open(&world, false);
    assert_eq!(end_jobs(&world, "Complete").len(), 1);
    settle(&world, &client, "a restore that succeeds").await;
    assert_open(&world, true);
    let job = world.lock().list("jobs").remove(0);
    world.lock().delete_cluster(false, &json!({}));
    settle(&world, &client, "a new object on restored volumes").await;
    assert_open(&world, true);
    // An earlier success does not count for new volumes.
    world.lock().plant(
        &format!("jobs/{}", job["metadata"]["name"].as_str().unwrap()),
        job,
    );
    world.lock().patch_spec(&json!({"state": "Stopped"}));
    settle(&world, &client, "hibernation").await;
    (0..3).for_each(|ordinal| world.lock().lose_volume(ordinal));
    world.lock().patch_spec(&json!({"state": "Running"}));
    settle(&world, &client, "waking without volumes").await;
    assert_open(&world, false);
    members.abort();
}

#[tokio::test]
async fn a_cluster_that_exists_is_not_restored_over() {
    let (world, client, members) = cluster(12, json!({})).await;
    world.lock().patch_spec(&bootstrap());
    settle(&world, &client, "a bootstrap that comes late").await;
    assert_open(&world, true);
    assert!(world.lock().list("jobs").is_empty());
    members.abort();
}

/// A mesh's sidecar would keep the Job from ending, and temporary credentials have a third part.
#[tokio::test]
async fn a_job_has_its_stores_annotations_and_session_token() {
    let (world, client, members) = cluster(13, json!({})).await;
    let annotations = json!({"sidecar.istio.io/inject": "false"});
    let backup = json!({
        "metadata": {"name": "once", "namespace": "default", "uid": "once"},
        "spec": {
            "clusterRef": {"name": "demo"},
            "store": {"s3": {"bucket": "b", "secretName": "s3"}, "podAnnotations": annotations},
        },
    });
    world.lock().plant("syncbackups/once", backup);
    let context = operator(&client, &world);
    for _ in 0..4 {
        Box::pin(backup::reconcile("default", "once", &context))
            .await
            .unwrap();
    }
    let pod = world.lock().list("jobs")[0]["spec"]["template"].clone();
    assert_eq!(pod["metadata"]["annotations"], annotations);
    let mut variables = pod["spec"]["containers"][0]["env"]
        .as_array()
        .unwrap()
        .iter();
    let token = variables.find(|it| it["name"] == "AWS_SESSION_TOKEN");
    assert_eq!(
        token.unwrap()["valueFrom"]["secretKeyRef"],
        json!({"name": "s3", "key": "AWS_SESSION_TOKEN", "optional": true})
    );
    members.abort();
}

/// Only a Job that succeeds says that the store is empty.
#[tokio::test]
async fn a_cluster_waits_for_the_latest_backup_in_its_own_folder() {
    let store = json!({"azure": {"account": "abc", "container": "c", "prefix": "p"}});
    let latest = json!({"bootstrap": {"recovery": {"latest": {"store": store}}}});
    let (world, client, members) = cluster(14, latest).await;
    let job = world.lock().list("jobs").remove(0);
    let pod = &job["spec"]["template"];
    assert_eq!(
        pod["spec"]["containers"][0]["args"],
        json!(["--file=p/default/demo", "--latest", "--azure-container=c"])
    );
    assert_eq!(
        pod["metadata"]["labels"]["azure.workload.identity/use"],
        "true"
    );
    end_jobs(&world, "Failed");
    settle(&world, &client, "a store that cannot be reached").await;
    assert_eq!(degraded(&world.lock().cluster()), Some("NotRestored"));
    assert_open(&world, false);

    let other = json!({"store": store, "cluster": "shop/old"});
    world
        .lock()
        .patch_spec(&json!({"bootstrap": {"recovery": {"latest": other}}}));
    let name = job["metadata"]["name"].as_str().unwrap();
    world.lock().uproot(&format!("jobs/{name}"));
    settle(&world, &client, "another attempt").await;
    assert_eq!(end_jobs(&world, "Complete"), ["restore --file=p/shop/old"]);
    settle(&world, &client, "a store that answers").await;
    assert_open(&world, true);
    members.abort();
}
