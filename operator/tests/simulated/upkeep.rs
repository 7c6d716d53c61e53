//! Day two: volumes that grow, services of single nodes, inherited labels, and a lost majority.

use std::{net::Ipv4Addr, sync::Arc};

use kube::Client;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::{
    api,
    member::serve,
    objects::{condition, degraded},
    settle,
    world::{Shared, World},
};

/// A cluster that has settled.
pub(crate) async fn cluster(last: u8, spec: Value) -> (Shared, Client, JoinHandle<()>) {
    let network = Ipv4Addr::new(127, 90, last, 0);
    let world: Shared = Arc::new(Mutex::new(World::new(network, spec)));
    let client = api::client(&world);
    let members = serve(Arc::clone(&world), network).await;
    settle(&world, &client, "creation").await;
    (world, client, members)
}

#[tokio::test]
async fn volumes_grow_as_far_as_needed_and_allowed() {
    let (world, client, members) =
        cluster(1, json!({"storage": {"autogrow": {"limit": "30Gi"}}})).await;
    for (needed, expected) in [(8, "10Gi"), (9, "15Gi"), (0, "15Gi"), (99, "30Gi")] {
        world.lock().needed_bytes = needed << 30;
        settle(&world, &client, expected).await;
        let world = world.lock();
        assert_eq!(degraded(&world.cluster()), None);
        for claim in world.list("persistentvolumeclaims") {
            assert_eq!(claim["status"]["capacity"]["storage"], expected);
        }
    }
    members.abort();
}

#[tokio::test]
async fn each_node_has_a_service_for_as_long_as_it_exists() {
    let spec = json!({"nodes": 4, "service": {"nodeDomain": "example.com"}, "inheritedLabels": {"team": "a"}});
    let (world, client, members) = cluster(2, spec).await;
    for (plural, name) in [
        ("services", "demo-3"),
        ("pods", "demo-3"),
        ("persistentvolumeclaims", "data-demo-3"),
    ] {
        assert_eq!(
            world.lock().get(plural, name).unwrap()["metadata"]["labels"]["team"],
            "a"
        );
    }
    world.lock().patch_spec(&json!({"nodes": 3}));
    settle(&world, &client, "fewer nodes").await;
    let services = world.lock().list("services");
    let names: Vec<_> = services
        .iter()
        .map(|service| &service["metadata"]["name"])
        .collect();
    assert_eq!(names, ["demo", "demo-0", "demo-1", "demo-2", "demo-peers"]);
    members.abort();
}

/// Otherwise the plugin would refuse to recover it.
#[tokio::test]
async fn a_leader_without_its_majority_makes_no_cluster_available() {
    let (world, client, members) = cluster(5, json!({})).await;
    (1..3).for_each(|ordinal| world.lock().lose_volume(ordinal));
    settle(&world, &client, "a lost majority").await;
    assert_eq!(
        condition(&world.lock().cluster(), "Available").unwrap()[0],
        "False"
    );
    members.abort();
}
