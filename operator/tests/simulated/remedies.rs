//! Doing what a condition advises clears it.

use std::{sync::Arc, time::Duration};

use kube::runtime::controller::Action as Requeue;
use lockstep_operator::controllers::cluster::reconcile;
use serde_json::json;

use crate::{objects::degraded, operator, settle, states::settled};

/// No watch reports the deletion of somebody else's object.
#[tokio::test]
async fn a_name_that_is_taken_is_looked_at_again_soon() {
    let (world, client, members) = settled(171).await;
    let theirs = json!({"metadata": {"name": "demo", "uid": "theirs"}});
    world.lock().delete_cluster(false, &json!({}));
    world.lock().plant("services/demo", theirs);
    let cluster = Arc::new(serde_json::from_value(world.lock().cluster()).unwrap());
    let ended = Box::pin(reconcile(cluster, operator(&client, &world))).await;
    assert_eq!(degraded(&world.lock().cluster()), Some("InvalidSpec"));
    assert_eq!(ended.unwrap(), Requeue::requeue(Duration::from_secs(5)));
    world.lock().uproot("services/demo");
    settle(&world, &client, "a free name").await;
    assert_eq!(degraded(&world.lock().cluster()), None);
    members.abort();
}

#[tokio::test]
async fn refused_growth_is_undone_or_done_on_another_class() {
    let (world, client, members) = settled(172).await;
    world.lock().deny_growth();
    for (storage, expected) in [
        (json!({"size": "20Gi"}), Some("GrowthRefused")),
        (json!({"size": "10Gi"}), None),
        (json!({"size": "20Gi", "storageClassName": "fast"}), None),
    ] {
        world.lock().patch_spec(&json!({"storage": storage}));
        settle(&world, &client, "a class that does not expand").await;
        assert_eq!(degraded(&world.lock().cluster()), expected, "{storage}");
    }
    let claims = world.lock().list("persistentvolumeclaims");
    let sizes = claims
        .iter()
        .map(|claim| claim["status"]["capacity"]["storage"].clone());
    assert_eq!(sizes.collect::<Vec<_>>(), ["20Gi"; 3]);
    members.abort();
}

#[tokio::test]
async fn a_stateful_set_that_is_being_deleted_is_not_applied() {
    let (world, client, members) = settled(174).await;
    let mut set = world.lock().get("statefulsets", "demo").unwrap();
    set["metadata"]["finalizers"] = json!(["orphan"]);
    world.lock().plant("statefulsets/demo", set.clone());
    world.lock().uproot("statefulsets/demo");
    world
        .lock()
        .patch_spec(&json!({"log": {"filter": "debug"}}));
    settle(&world, &client, "a set that is going").await;
    let found = world.lock().get("statefulsets", "demo").unwrap();
    assert_eq!(found["spec"], set["spec"]);
    members.abort();
}

#[tokio::test]
async fn silent_members_are_heard_once_their_port_is_open() {
    let (world, client, members) = settled(173).await;
    world.lock().is_port_closed = true;
    settle(&world, &client, "a closed port").await;
    assert_eq!(degraded(&world.lock().cluster()), Some("MembersSilent"));
    world.lock().is_port_closed = false;
    settle(&world, &client, "an open port").await;
    assert_eq!(degraded(&world.lock().cluster()), None);
    members.abort();
}

#[tokio::test]
async fn a_class_that_a_webhook_has_put_into_the_template_stays() {
    let (world, client, members) = settled(175).await;
    let mut set = world.lock().get("statefulsets", "demo").unwrap();
    set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = json!("theirs");
    world.lock().plant("statefulsets/demo", set.clone());
    settle(&world, &client, "a rewritten class").await;
    let found = world.lock().get("statefulsets", "demo").unwrap();
    assert_eq!(found["spec"], set["spec"]);
    members.abort();
}
