//! Images of five releases: what their nodes report, what a check of them finds, and how clusters move between them.

use std::{net::Ipv4Addr, sync::Arc};

use kube::Client;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{
    api,
    member::serve,
    objects::degraded,
    settle,
    world::{Shared, World},
};

/// The cluster versions that an image supports. Those with other names hold the third release.
pub(crate) fn versions(image: &str) -> (u32, u32) {
    match image.trim_start_matches(crate::policies::MIRROR) {
        "first" => (1, 1),
        "second" => (2, 2),
        "fourth" => (3, 4),
        "fifth" => (3, 5),
        _ => (2, 3),
    }
}

/// The status of the pod that checks an image.
pub(crate) fn checked(pod: &Value) -> Value {
    let containers = pod["spec"]["containers"].as_array().unwrap().iter();
    let statuses = containers.map(|container| {
        let image = container["image"].as_str().unwrap();
        let state = match (image, container["args"][0].as_str().unwrap()) {
            ("absent", _) => json!({"waiting": {"reason": "ImagePullBackOff"}}),
            ("first", "version" | "keygen") | ("second", "version") => {
                json!({"terminated": {"exitCode": 2}})
            }
            ("fourth", "version") => json!({"terminated": {"exitCode": 0, "message":
                r#"{"min_cluster_version":3,"max_cluster_version":4}"#}}),
            ("fifth", "version") => json!({"terminated": {"exitCode": 0, "message":
                r#"{"min_cluster_version":3,"max_cluster_version":5}"#}}),
            (_, "version") => json!({"terminated": {"exitCode": 0, "message":
                r#"{"min_cluster_version":2,"max_cluster_version":3,"migrates_from_cluster_version":1}"#}}),
            _ => json!({"terminated": {"exitCode": 0}}),
        };
        json!({"name": container["name"], "state": state})
    });
    json!({"containerStatuses": statuses.collect::<Vec<_>>()})
}

pub(crate) async fn running(
    last: u8,
    spec: Value,
) -> (Shared, Client, tokio::task::JoinHandle<()>) {
    let network = Ipv4Addr::new(127, 71, last, 0);
    let world: Shared = Arc::new(Mutex::new(World::new(network, spec)));
    let client = api::client(&world);
    let members = serve(Arc::clone(&world), network).await;
    settle(&world, &client, "creation").await;
    (world, client, members)
}

/// The reason of `Degraded`, the image, the cluster version, and the available one.
fn told(world: &Shared) -> Value {
    let cluster = world.lock().cluster();
    let status = &cluster["status"];
    let versions = [
        &status["clusterVersion"],
        &status["availableClusterVersion"],
    ];
    json!([degraded(&cluster), status["currentImage"], versions])
}

fn template(world: &Shared) -> Value {
    world.lock().get("statefulsets", "demo").unwrap()["spec"]["template"].take()
}

#[tokio::test]
async fn the_status_follows_an_upgrade_and_a_refusal_outlasts_the_synccluster() {
    let spec = json!({"image": "second", "storage": {"reclaimPolicy": "Retain"}});
    let (world, client, members) = running(1, spec).await;
    let held = json!({"image": "next", "upgrade": {"holdClusterVersion": true}});
    let overlay = json!({"spec": {"containers": [{"name": "lockstep", "image": "second"}]}});
    let refused = json!(["IncompatibleImage", "next", [3, null]]);
    for (patch, expected) in [
        (held, json!([null, "next", [2, 3]])),
        (json!({"upgrade": null}), json!([null, "next", [3, null]])),
        (
            json!({"image": "absent"}),
            json!(["ImageCheckFailed", "next", [3, null]]),
        ),
        (
            json!({"image": "next", "podTemplate": overlay}),
            refused.clone(),
        ),
        (
            json!({"image": "second", "podTemplate": null}),
            refused.clone(),
        ),
    ] {
        world.lock().patch_spec(&patch);
        settle(&world, &client, "a change").await;
        assert_eq!(told(&world), expected, "{patch}");
    }
    world.lock().delete_cluster(false, &json!({}));
    settle(&world, &client, "another SyncCluster").await;
    assert_eq!(told(&world), refused);
    members.abort();
}

#[tokio::test]
async fn an_invalid_spec_can_hold_the_version() {
    let (world, client, members) = running(2, json!({"image": "second"})).await;
    world.lock().deny_evictions();
    world.lock().patch_spec(&json!({"image": "next"}));
    settle(&world, &client, "a roll that waits").await;
    let spoilt = json!({"nodes": 2, "upgrade": {"holdClusterVersion": true}});
    world.lock().patch_spec(&spoilt);
    world.lock().allow();
    settle(&world, &client, "the roll").await;
    assert_eq!(told(&world), json!(["InvalidSpec", "next", [2, 3]]));
    members.abort();
}

#[tokio::test]
async fn a_cluster_of_the_first_operator_is_kept_as_it_is_until_its_full_stop() {
    let (world, client, members) = running(3, json!({"image": "first", "tls": null})).await;
    let before = template(&world);
    let node = &before["spec"]["containers"][0];
    assert_eq!(node["env"][1]["name"], "LOCKSTEP_ZONE");
    let later = [
        &before["spec"]["initContainers"],
        &before["spec"]["volumes"],
    ];
    assert_eq!(later, [&Value::Null; 2]);
    world.lock().unmark();
    let cache = json!({"capacity": "64Mi"});
    world
        .lock()
        .patch_spec(&json!({"image": null, "cache": cache}));
    settle(&world, &client, "a new operator").await;
    assert_eq!(
        told(&world),
        json!(["FullStopRequired", "first", [1, null]])
    );
    assert_eq!(template(&world), before);
    let allowed = json!({"upgrade": {"allowFullStop": true}});
    world.lock().patch_spec(&allowed);
    settle(&world, &client, "the full stop").await;
    assert_eq!(told(&world), json!([null, "lockstep-node:1", [3, null]]));
    // Its clients still speak plain text, also to a SyncCluster that is created over these volumes.
    world.lock().delete_cluster(false, &json!({}));
    settle(&world, &client, "another SyncCluster").await;
    assert_eq!(told(&world), json!([null, "lockstep-node:1", [3, null]]));
    assert_eq!(template(&world)["spec"]["initContainers"], Value::Null);
    members.abort();
}

#[tokio::test]
async fn volumes_of_the_first_operator_are_known_without_any_pod() {
    let (world, client, members) = running(4, json!({"image": "first", "tls": null})).await;
    world.lock().unmark();
    world.lock().delete_cluster(false, &json!({"image": null}));
    settle(&world, &client, "a SyncCluster over old volumes").await;
    assert_eq!(told(&world), json!(["FullStopRequired", null, [1, null]]));
    let allowed = json!({"upgrade": {"allowFullStop": true}});
    world.lock().patch_spec(&allowed);
    settle(&world, &client, "the migration").await;
    assert_eq!(told(&world), json!([null, "lockstep-node:1", [3, null]]));
    assert_eq!(template(&world)["spec"]["initContainers"], Value::Null);
    members.abort();
}

#[tokio::test]
async fn allowed_hosts_come_and_go_with_the_image_that_reads_them() {
    let spec = json!({
        "image": "third", "upgrade": {"holdClusterVersion": true},
        "tls": {"mode": "Disabled", "hosts": ["queue.corp.internal"]},
    });
    let (world, client, members) = running(9, spec).await;
    let after = async |patch: Value| {
        world.lock().patch_spec(&patch);
        settle(&world, &client, "a change").await;
        template(&world)
    };
    let old = template(&world);
    assert!(!old.to_string().contains("ALLOWED_HOSTS"));

    let new = after(json!({"image": "fourth"})).await;
    let namespace = world.lock().cluster()["metadata"]["namespace"].take();
    let hosts = format!("demo.{},queue.corp.internal", namespace.as_str().unwrap());
    let variables = new["spec"]["containers"][0]["env"].as_array().unwrap();
    assert!(variables.contains(&json!({"name": "LOCKSTEP_ALLOWED_HOSTS", "value": hosts})));

    assert_eq!(after(json!({"image": "third"})).await, old);
    let finalized = after(json!({"image": "fourth", "upgrade": null})).await;
    assert_eq!(told(&world), json!([null, "fourth", [4, null]]));
    assert_eq!(finalized, new, "finalizing restarts nobody");
    members.abort();
}
