//! Namespaces with limit ranges, quotas and webhooks, and pods that do not stay up.

use std::{net::Ipv4Addr, sync::Arc};

use kube::Client;
use lockstep_operator::controllers::{backup, cluster};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::{
    api,
    member::serve,
    objects::{condition, degraded},
    operator, settle,
    world::{Shared, World},
};

pub(crate) const MIRROR: &str = "mirror.example.com/";

/// What the webhook does to a pod or a template.
pub(crate) fn mirror(pod: &mut Value) {
    let image = &mut pod["spec"]["containers"][0]["image"];
    *image = json!(format!(
        "{MIRROR}{}",
        image.as_str().unwrap().trim_start_matches(MIRROR)
    ));
}

async fn world(last: u8, spec: Value) -> (Shared, Client, JoinHandle<()>) {
    let network = Ipv4Addr::new(127, 83, last, 0);
    let world: Shared = Arc::new(Mutex::new(World::new(network, spec)));
    let client = api::client(&world);
    let members = serve(Arc::clone(&world), network).await;
    (world, client, members)
}

/// One reconcile by a new operator, without any time passing.
async fn reconcile(world: &Shared, client: &Client) {
    let found = serde_json::from_value(world.lock().cluster()).unwrap();
    Box::pin(cluster::reconcile(Arc::new(found), operator(client, world)))
        .await
        .unwrap();
}

/// Takes a backup as far as it goes; gives the reason and the message of `Ready`.
async fn back_up(world: &Shared, client: &Client) -> String {
    if world.lock().list("syncbackups").is_empty() {
        let backup = json!({
            "metadata": {"name": "once", "namespace": "default", "uid": "once"},
            "spec": {"clusterRef": {"name": "demo"}, "store": {"s3": {"bucket": "b"}}},
        });
        world.lock().plant("syncbackups/once", backup);
    }
    let context = operator(client, world);
    for _ in 0..5 {
        Box::pin(backup::reconcile("default", "once", &context))
            .await
            .unwrap();
    }
    let found = world.lock().get("syncbackups", "once").unwrap();
    condition(&found, "Ready").unwrap()[1..].join(" ")
}

/// Of each container: the request and limit of CPU, then those of memory.
fn amounts(pod: &Value) -> Vec<String> {
    let paths = [
        "/requests/cpu",
        "/limits/cpu",
        "/requests/memory",
        "/limits/memory",
    ];
    let containers = pod["spec"]["containers"].as_array().unwrap().iter();
    containers
        .map(|one| {
            paths
                .map(|path| {
                    one["resources"]
                        .pointer(path)
                        .and_then(Value::as_str)
                        .unwrap_or("-")
                })
                .join(" ")
        })
        .collect()
}

#[tokio::test]
async fn defaults_yield_to_limits_and_limit_ranges() {
    let small = "100m 100m 64Mi 64Mi";
    let cases = [
        (
            json!({"resources": {"limits": {"memory": "400Mi", "cpu": "0.2"}}}),
            json!([]),
            small,
            "200m 0.2 400Mi 400Mi",
            "100m 500m 128Mi 512Mi",
        ),
        (
            json!({}),
            json!([
                {"type": "Container", "min": {"cpu": "600m", "memory": "200Mi"}, "default": {"cpu": "1", "memory": "256Mi"}},
                {"type": "Pod", "max": {"cpu": "1", "memory": "300Mi"}},
            ]),
            "600m 600m 200Mi 200Mi",
            "600m - 256Mi -",
            "600m 600m 200Mi 300Mi",
        ),
        (
            json!({"resources": {"requests": {"cpu": "250m", "memory": "3Gi"}}, "jobs": {"resources": {"requests": {"cpu": "50m"}}}}),
            json!([{"type": "Container", "maxLimitRequestRatio": {"cpu": "2", "memory": "2"}, "default": {"cpu": "2", "memory": "4Gi"}}]),
            small,
            "1000m - 3Gi -",
            "50m 100m 256Mi 512Mi",
        ),
    ];
    for (at, (spec, limits, check, node, job)) in (1..).zip(cases) {
        let (world, client, members) = world(at, spec).await;
        world
            .lock()
            .plant("limitranges/range", json!({"spec": {"limits": limits}}));
        reconcile(&world, &client).await;
        assert_eq!(amounts(&world.lock().list("pods")[0]), [check]);
        settle(&world, &client, "creation").await;
        assert_eq!(amounts(&world.lock().list("pods")[0]), [node]);
        back_up(&world, &client).await;
        assert_eq!(
            amounts(&world.lock().list("jobs")[0]["spec"]["template"]),
            [job]
        );
        members.abort();
    }
}

#[tokio::test]
async fn a_new_cluster_gets_a_memory_limit_unless_it_has_one() {
    let requests =
        |memory: &str| json!({"resources": {"requests": {"cpu": "1", "memory": memory}}});
    let overlay = |pod: Value| json!({"podTemplate": {"spec": pod}});
    let limit = json!({"limits": {"memory": "2Gi"}});
    let small = json!([{"type": "Pod", "max": {"memory": "768Mi"}}]);
    let none = || json!([]);
    let cases = [
        (json!({}), none(), "250m - 1Gi 1Gi"),
        (json!({}), small, "250m - 768Mi 768Mi"),
        (
            json!({"resources": {"requests": {"cpu": "1"}}}),
            none(),
            "1 - 1Gi 1Gi",
        ),
        (requests("512Mi"), none(), "1 - 512Mi 1Gi"),
        (requests("3Gi"), none(), "1 - 3Gi 3Gi"),
        (json!({"resources": limit}), none(), "250m - 512Mi 2Gi"),
        (
            overlay(json!({"containers": [{"name": "lockstep", "resources": limit}]})),
            none(),
            "250m - 512Mi 2Gi",
        ),
        (
            overlay(json!({"resources": limit})),
            none(),
            "250m - 512Mi -",
        ),
    ];
    for (at, (spec, limits, node)) in (20..).zip(cases) {
        let (world, client, members) = world(at, spec).await;
        world
            .lock()
            .plant("limitranges/range", json!({"spec": {"limits": limits}}));
        settle(&world, &client, "creation").await;
        assert_eq!(memory(&world), (node.to_owned(), false));
        members.abort();
    }
}

/// The first node's amounts, and whether `Ready` warns that it has no limit.
fn memory(world: &Shared) -> (String, bool) {
    let world = world.lock();
    let cluster = world.cluster();
    let [status, _, message] = condition(&cluster, "Ready").unwrap();
    assert_eq!(status, "True", "{message}");
    let node = amounts(&world.get("pods", "demo-0").unwrap()).remove(0);
    (node, message.contains("no memory limit"))
}

#[tokio::test]
async fn a_cluster_and_its_volumes_keep_the_memory_that_they_were_founded_with() {
    let unlimited = ("250m - 512Mi -".to_owned(), true);
    let limited = ("250m - 1Gi 1Gi".to_owned(), false);
    for (at, is_old, expected) in [(30, true, &unlimited), (31, false, &limited)] {
        let (world, client, members) = world(at, json!({})).await;
        settle(&world, &client, "creation").await;
        if is_old {
            world.lock().backdate("old");
            let allowed = json!({"upgrade": {"allowFullStop": true}});
            world.lock().patch_spec(&allowed);
            settle(&world, &client, "the full stop").await;
        }
        assert_eq!(memory(&world), *expected);
        world.lock().delete_cluster(false, &json!({}));
        settle(&world, &client, "a new object on old volumes").await;
        assert_eq!(memory(&world), *expected);
        members.abort();
    }
}

#[tokio::test]
async fn volumes_of_unknown_origin_get_no_memory_limit() {
    let (world, client, members) = world(32, json!({})).await;
    settle(&world, &client, "creation").await;
    world.lock().delete_cluster(false, &json!({}));
    for ordinal in 0..3 {
        world.lock().strip_volume(ordinal);
    }
    settle(&world, &client, "volumes from snapshots").await;
    assert_eq!(memory(&world), ("250m - 512Mi -".to_owned(), true));
    members.abort();
}

#[tokio::test]
async fn a_chosen_request_above_its_limit_is_invalid() {
    let resources = json!({"requests": {"cpu": "300m"}, "limits": {"cpu": "0.2"}});
    let (world, client, members) = world(
        5,
        json!({"resources": resources, "jobs": {"resources": resources}}),
    )
    .await;
    reconcile(&world, &client).await;
    let found = world.lock().cluster();
    let [_, reason, message] = condition(&found, "Degraded").unwrap();
    assert_eq!(reason, "InvalidSpec");
    assert_eq!(message.matches("more than its limit of 0.2").count(), 2);
    members.abort();
}

#[tokio::test]
async fn rewritten_images_hold_up_no_roll() {
    for (at, kind) in [(6, "statefulsets"), (7, "pods")] {
        let (world, client, members) = world(at, json!({"image": "current"})).await;
        world.lock().mirrored = Some(kind);
        for (image, filter) in [("current", "info"), ("current", "warn"), ("next", "error")] {
            world
                .lock()
                .patch_spec(&json!({"image": image, "log": {"filter": filter}}));
            settle(&world, &client, kind).await;
            let found = world.lock().cluster();
            assert_eq!(condition(&found, "Ready").unwrap()[1], "AsWanted");
            assert_eq!(found["status"]["currentImage"], image);
            let pods = world.lock().list("pods");
            assert_eq!(pods.len(), 3, "{kind}: the image check is gone");
            for pod in pods {
                let node = &pod["spec"]["containers"][0];
                assert_eq!(node["image"], format!("{MIRROR}{image}"));
                assert!(
                    node["env"]
                        .as_array()
                        .unwrap()
                        .contains(&json!({"name": "LOCKSTEP_LOG", "value": filter}))
                );
            }
        }
        members.abort();
    }
}

fn forbid_jobs(world: &Shared) {
    let event = json!({"involvedObject": {"kind": "Job"}, "reason": "FailedCreate", "message": "exceeded quota"});
    world.lock().plant("events/job", event);
}

#[tokio::test]
async fn a_backup_says_why_its_pod_is_missing_also_after_its_timeout() {
    let jobs = json!({"nodeSelector": {"pool": "batch"}, "priorityClassName": "low"});
    let (world, client, members) = world(8, json!({"jobs": jobs})).await;
    settle(&world, &client, "creation").await;
    forbid_jobs(&world);
    let said = back_up(&world, &client).await;
    assert!(
        said.starts_with("JobBlocked") && said.contains("FailedCreate: exceeded quota"),
        "{said}"
    );
    let job = world.lock().list("jobs").remove(0);
    for field in ["nodeSelector", "priorityClassName"] {
        assert_eq!(job["spec"]["template"]["spec"][field], jobs[field]);
    }
    let late = json!({"status": {"conditions": [{"type": "Failed", "status": "True", "message": "deadline"}]}});
    world
        .lock()
        .patch_status("jobs", job["metadata"]["name"].as_str().unwrap(), &late)
        .unwrap();
    let said = back_up(&world, &client).await;
    assert!(
        said.starts_with("BackupFailed deadline") && said.ends_with("exceeded quota"),
        "{said}"
    );
    members.abort();
}

#[tokio::test]
async fn a_restore_says_why_its_pod_is_missing() {
    let source = json!({"store": {"s3": {"bucket": "b"}}, "file": "f"});
    let (world, client, members) =
        world(9, json!({"bootstrap": {"recovery": {"source": source}}})).await;
    forbid_jobs(&world);
    settle(&world, &client, "creation").await;
    let found = world.lock().cluster();
    let [_, reason, message] = condition(&found, "Degraded").unwrap();
    assert_eq!(reason, "NotRestored");
    assert!(message.contains("exceeded quota"), "{message}");
    members.abort();
}

#[tokio::test]
async fn a_crash_loop_is_named_in_each_of_its_states() {
    let (world, client, members) = world(10, json!({})).await;
    settle(&world, &client, "creation").await;
    let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
    let log = format!("{}the volume is another's\n", "starting\n".repeat(200));
    let refused = json!({"terminated": {"exitCode": 1, "message": log}});
    let backing_off = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    let running = |day: u8| json!({"running": {"startedAt": format!("2026-01-0{day}T00:00:00Z")}});
    for (pod, state, last, reason, words) in [
        ("demo-0", &killed, &refused, "PodStuck", "OOMKilled"),
        ("demo-0", &running(3), &killed, "PodStuck", "OOMKilled"),
        ("demo-0", &backing_off, &refused, "PodStuck", "is another's"),
        // It has been ready since its last crash.
        ("demo-0", &running(1), &killed, "NodesAway", "no answer"),
        ("demo-1", &backing_off, &killed, "QuorumLost", "OOMKilled"),
    ] {
        let status = json!({"status": {
            "conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": "2026-01-02T00:00:00Z"}],
            "containerStatuses": [{"name": "lockstep", "ready": false, "restartCount": 2, "state": state, "lastState": last}],
        }});
        world.lock().patch_status("pods", pod, &status).unwrap();
        reconcile(&world, &client).await;
        let found = world.lock().cluster();
        let [_, _, message] = condition(&found, "Degraded").unwrap();
        assert_eq!(degraded(&found), Some(reason), "{message}");
        assert!(
            message.contains(words) && message.len() < 1_024,
            "{message}"
        );
    }
    members.abort();
}

#[tokio::test]
async fn the_charts_pull_secrets_displace_none() {
    let (world, client, members) = world(11, json!({})).await;
    settle(&world, &client, "creation").await;
    let own = json!({"imagePullSecrets": [{"name": "account"}]});
    for name in ["demo", "default"] {
        world
            .lock()
            .patch("serviceaccounts", name, &own, true, false)
            .unwrap();
    }
    // A Job that is deleted is created again, here by the upgraded operator.
    back_up(&world, &client).await;
    let job = world.lock().list("jobs").remove(0);
    world.lock().uproot(&format!(
        "jobs/{}",
        job["metadata"]["name"].as_str().unwrap()
    ));

    let mut context = operator(&client, &world);
    Arc::get_mut(&mut context).unwrap().images.pull_secrets = vec!["chart".to_owned()];
    let both = json!([{"name": "account"}, {"name": "chart"}]);
    let secrets = |plural: &str| {
        world.lock().list(plural)[0]["spec"]["template"]["spec"]["imagePullSecrets"].clone()
    };
    Box::pin(backup::reconcile("default", "once", &context))
        .await
        .unwrap();
    assert_eq!(secrets("jobs"), both);
    let found = serde_json::from_value(world.lock().cluster()).unwrap();
    Box::pin(cluster::reconcile(Arc::new(found), Arc::clone(&context)))
        .await
        .unwrap();
    assert_eq!(secrets("statefulsets"), both);
    members.abort();
}
