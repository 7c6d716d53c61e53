//! What a user says to protect data counts, even in a spec that is not valid.

use std::sync::Arc;

use lockstep_operator::controllers::cluster::reconcile;
use serde_json::{Value, json};

use crate::{objects::condition, operator, settle, states::settled, world::Shared};

fn claim(world: &Shared) -> Value {
    let claim = world.lock().get("persistentvolumeclaims", "data-demo-1");
    claim.unwrap()["metadata"].take()
}

fn is_ready(world: &Shared) -> bool {
    condition(&world.lock().cluster(), "Ready").unwrap()[0] == "True"
}

#[tokio::test]
async fn no_machine_is_given_up_until_maintenance_is_over() {
    let (world, client, members) = settled(100).await;
    let before = claim(&world);
    world.lock().lose_machine(1);
    for in_progress in [true, false] {
        let spec = json!({"maintenance": {"inProgress": in_progress}});
        world.lock().patch_spec(&spec);
        settle(&world, &client, "maintenance").await;
        assert_eq!(claim(&world)["uid"] == before["uid"], in_progress);
        assert_eq!(is_ready(&world), !in_progress);
    }
    members.abort();
}

#[tokio::test]
async fn a_spoiled_spec_still_keeps_a_machine_from_being_given_up() {
    let specs = [
        json!({"shards": 7, "replaceLostNodesAfter": "0"}),
        json!({"shards": 7, "replaceLostNodesAfter": "9999h"}),
        json!({"shards": 7, "maintenance": {"inProgress": true}}),
    ];
    for (network, spec) in (101..).zip(specs) {
        let (world, client, members) = settled(network).await;
        let before = claim(&world);
        world.lock().patch_spec(&spec);
        world.lock().lose_machine(1);
        settle(&world, &client, "a spoiled spec").await;
        assert_eq!(claim(&world)["uid"], before["uid"], "{spec}");
        members.abort();
    }
}

/// Whoever cannot mend a cluster sets `Retain`, deletes it, and creates it anew.
#[tokio::test]
async fn a_spoiled_or_paused_cluster_still_retains_its_volumes() {
    let specs = [json!({"shards": 7}), json!({"state": "Paused"})];
    for (network, spec) in (110..).zip(specs) {
        let (world, client, members) = settled(network).await;
        for (policy, is_owned) in [("Delete", true), ("Retain", false)] {
            let storage = json!({"storage": {"reclaimPolicy": policy}});
            world.lock().patch_spec(&storage);
            settle(&world, &client, policy).await;
            let has_owner = claim(&world)["ownerReferences"][0].is_object();
            assert_eq!(has_owner, is_owned, "{spec}");
            world.lock().patch_spec(&spec);
        }
        members.abort();
    }
}

/// The spec comes from a watch, which may be minutes behind.
#[tokio::test]
async fn nothing_is_done_by_a_spec_that_has_been_replaced() {
    let (world, client, members) = settled(120).await;
    world.lock().patch_spec(&json!({"state": "Stopped"}));
    let stale = serde_json::from_value(world.lock().cluster()).unwrap();
    world.lock().patch_spec(&json!({"state": "Running"}));
    let before = world.lock().changes();
    let context = operator(&client, &world);
    Box::pin(reconcile(Arc::new(stale), context)).await.unwrap();
    assert_eq!(world.lock().changes(), before);
    members.abort();
}

#[tokio::test]
async fn a_cluster_is_not_ready_before_its_roll_has_begun() {
    let (world, client, members) = settled(121).await;
    world.lock().patch_spec(&json!({"image": "next"}));
    let newer = serde_json::from_value(world.lock().cluster()).unwrap();
    let context = operator(&client, &world);
    Box::pin(reconcile(Arc::new(newer), context)).await.unwrap();
    assert!(!is_ready(&world));
    members.abort();
}
