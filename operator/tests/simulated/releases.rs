//! Images of several releases: what their nodes report, what a check of them finds, and how clusters move between them.

use std::{net::Ipv4Addr, sync::Arc};

use kube::Client;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{
    api,
    member::serve,
    objects::degraded,
    settle,
    tls::secured,
    world::{Shared, World},
};

/// The cluster versions that an image supports. Those with other names hold this release.
pub(crate) fn versions(image: &str) -> (u32, u32) {
    match image.trim_start_matches(crate::policies::MIRROR) {
        "first" => (1, 1),
        "old" => (2, 5),
        "next" => (6, 7),
        _ => (6, 6),
    }
}

/// The status of the pod that checks an image.
pub(crate) fn checked(pod: &Value) -> Value {
    let containers = pod["spec"]["containers"].as_array().unwrap().iter();
    let statuses = containers.map(|container| {
        let image = container["image"].as_str().unwrap();
        let (min, max) = versions(image);
        let said = json!({"min_cluster_version": min, "max_cluster_version": max, "migrates_from_cluster_version": 1});
        let state = match image {
            "absent" => json!({"waiting": {"reason": "ImagePullBackOff"}}),
            "first" => json!({"terminated": {"exitCode": 2}}),
            _ => json!({"terminated": {"exitCode": 0, "message": said.to_string()}}),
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
    let spec = json!({"image": "current", "storage": {"reclaimPolicy": "Retain"}});
    let (world, client, members) = running(1, spec).await;
    let held = json!({"image": "next", "upgrade": {"holdClusterVersion": true}});
    let overlay = json!({"spec": {"containers": [{"name": "lockstep", "image": "current"}]}});
    let refused = json!(["IncompatibleImage", "next", [7, null]]);
    for (patch, expected) in [
        (held, json!([null, "next", [6, 7]])),
        (json!({"upgrade": null}), json!([null, "next", [7, null]])),
        (
            json!({"image": "absent"}),
            json!(["ImageCheckFailed", "next", [7, null]]),
        ),
        (
            json!({"image": "next", "podTemplate": overlay}),
            refused.clone(),
        ),
        (
            json!({"image": "current", "podTemplate": null}),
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
    let (world, client, members) = running(2, json!({"image": "current"})).await;
    world.lock().deny_evictions();
    world.lock().patch_spec(&json!({"image": "next"}));
    settle(&world, &client, "a roll that waits").await;
    let spoilt = json!({"nodes": 2, "upgrade": {"holdClusterVersion": true}});
    world.lock().patch_spec(&spoilt);
    world.lock().allow();
    settle(&world, &client, "the roll").await;
    assert_eq!(told(&world), json!(["InvalidSpec", "next", [6, 7]]));
    members.abort();
}

/// What an upgrade of the operator must not change: the set's spec, and which pods there are.
fn workload(world: &Shared) -> Value {
    let mut pods = world.lock().list("pods");
    pods.retain(|pod| pod["metadata"]["name"] != "demo-image-check");
    let pods: Vec<&Value> = pods.iter().map(|pod| &pod["metadata"]["uid"]).collect();
    json!([
        world.lock().get("statefulsets", "demo").unwrap()["spec"],
        pods
    ])
}

fn allow_full_stop(world: &Shared) {
    let allowed = json!({"image": null, "upgrade": {"allowFullStop": true}});
    world.lock().patch_spec(&allowed);
}

#[tokio::test]
async fn an_outdated_cluster_keeps_its_pods_and_gets_certificates_until_its_full_stop() {
    let (world, client, nodes) = secured(190).await;
    settle(&world, &client, "creation").await;
    world.lock().backdate("old");
    let before = workload(&world);
    for patch in [
        json!({}),
        json!({"log": {"filter": "debug"}, "tls": {"mode": "Disabled"}}),
        json!({"image": "old", "upgrade": {"allowFullStop": true}}),
    ] {
        world.lock().patch_spec(&patch);
        world.lock().uproot("secrets/demo-client-tls");
        settle(&world, &client, "a new operator").await;
        assert_eq!(
            told(&world),
            json!(["FullStopRequired", "old", [5, null]]),
            "{patch}"
        );
        assert_eq!(workload(&world), before, "{patch}");
        assert!(world.lock().get("secrets", "demo-client-tls").is_ok());
    }
    world.lock().patch_spec(&json!({"tls": null}));
    allow_full_stop(&world);
    settle(&world, &client, "the full stop").await;
    assert_eq!(told(&world), json!([null, "lockstep-node:1", [6, null]]));
    assert!(!template(&world).to_string().contains("written-by"));
    nodes.stop().await;
}

#[tokio::test]
async fn a_cluster_of_the_first_operator_is_kept_as_it_is_until_its_full_stop() {
    let (world, client, members) = running(3, json!({})).await;
    world.lock().backdate("first");
    world.lock().unmark();
    let before = workload(&world);
    for image in [json!("first"), Value::Null] {
        world
            .lock()
            .patch_spec(&json!({"image": image, "tls": null}));
        settle(&world, &client, "a new operator").await;
        assert_eq!(
            told(&world),
            json!(["FullStopRequired", "first", [1, null]])
        );
        assert_eq!(workload(&world), before);
    }
    allow_full_stop(&world);
    settle(&world, &client, "the full stop").await;
    assert_eq!(told(&world), json!([null, "lockstep-node:1", [6, null]]));
    // Its clients still speak plain text, also to a SyncCluster that is created over these volumes.
    world.lock().delete_cluster(false, &json!({}));
    settle(&world, &client, "another SyncCluster").await;
    assert_eq!(told(&world), json!([null, "lockstep-node:1", [6, null]]));
    assert_eq!(template(&world)["spec"]["initContainers"], Value::Null);
    members.abort();
}

#[tokio::test]
async fn volumes_of_the_first_operator_are_known_without_any_pod() {
    let (world, client, members) = running(4, json!({})).await;
    world.lock().backdate("first");
    world.lock().unmark();
    world.lock().delete_cluster(false, &json!({"tls": null}));
    settle(&world, &client, "a SyncCluster over old volumes").await;
    assert_eq!(told(&world), json!(["FullStopRequired", null, [1, null]]));
    allow_full_stop(&world);
    settle(&world, &client, "the migration").await;
    assert_eq!(told(&world), json!([null, "lockstep-node:1", [6, null]]));
    assert_eq!(template(&world)["spec"]["initContainers"], Value::Null);
    members.abort();
}

#[tokio::test]
async fn nodes_without_authentication_are_told_their_hosts() {
    let spec = json!({"tls": {"mode": "Disabled", "hosts": ["queue.corp.internal"]}});
    let (world, _, members) = running(9, spec).await;
    let variables = template(&world)["spec"]["containers"][0]["env"].take();
    let hosts =
        json!({"name": "LOCKSTEP_ALLOWED_HOSTS", "value": "demo.default,queue.corp.internal"});
    assert!(variables.as_array().unwrap().contains(&hosts));
    members.abort();
}
