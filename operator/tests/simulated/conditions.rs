//! What Argo CD, Flux and `kubectl wait` see while a cluster changes.

use std::sync::Arc;

use kube::Client;
use lockstep_operator::{
    context::Context,
    controllers::{backup, cluster::reconcile},
};
use serde_json::{Value, json};

use crate::{
    ROUNDS,
    backups::store,
    objects::{condition, degraded},
    operator, settle,
    tls::secured,
    upkeep::cluster,
    world::Shared,
};

const CLAIMS: &str = "persistentvolumeclaims";

/// One reconcile without any time passing. Returns the cluster afterwards.
async fn look(world: &Shared, context: &Arc<Context>) -> Value {
    let found = serde_json::from_value(world.lock().cluster()).unwrap();
    let ended = Box::pin(reconcile(Arc::new(found), Arc::clone(context))).await;
    assert!(ended.is_ok(), "{ended:?}");
    assert_eq!(world.lock().harm(), [] as [String; 0]);
    world.lock().cluster()
}

/// One reconcile, a minute later.
async fn next_minute(world: &Shared, context: &Arc<Context>) -> Value {
    world.lock().tick();
    look(world, context).await
}

fn ready(cluster: &Value) -> [&str; 2] {
    let [status, reason, _] = condition(cluster, "Ready").unwrap();
    [status, reason]
}

/// Changes the spec, and reconciles until `Ready` has this reason. The cluster is never degraded meanwhile.
async fn change(world: &Shared, context: impl Fn() -> Arc<Context>, spec: Value, end: &str) {
    world.lock().patch_spec(&spec);
    for _ in 0..ROUNDS {
        let found = next_minute(world, &context()).await;
        assert_eq!(degraded(&found), None, "{spec}: {:#}", found["status"]);
        if ready(&found)[1] == end {
            return;
        }
    }
    panic!("{spec} has no end");
}

fn pod_ids(world: &Shared) -> Vec<Value> {
    let pods = world.lock().list("pods").into_iter();
    pods.map(|pod| pod["metadata"]["uid"].clone()).collect()
}

fn new_filter(filter: &str) -> Value {
    json!({"log": {"filter": filter}})
}

#[tokio::test]
async fn planned_work_is_never_degraded() {
    let (world, client, members) = cluster(211, json!({})).await;
    let context = operator(&client, &world);
    for (spec, end) in [
        (new_filter("debug"), "AsWanted"),
        (json!({"nodes": 5}), "AsWanted"),
        (json!({"nodes": 3}), "AsWanted"),
        (json!({"storage": {"size": "20Gi"}}), "AsWanted"),
        (json!({"storage": {"storageClassName": "fast"}}), "AsWanted"),
        (json!({"state": "Stopped"}), "Stopped"),
        (json!({"state": "Running"}), "AsWanted"),
    ] {
        change(&world, || Arc::clone(&context), spec, end).await;
    }
    let new_operator = || operator(&client, &world);
    change(&world, new_operator, new_filter("warn"), "AsWanted").await;
    members.abort();
}

/// A cluster whose pods from `first` on were just stopped and started, and do not become ready.
async fn restart_without(world: &Shared, client: &Client, first: u32) -> Arc<Context> {
    let context = operator(client, world);
    let stopped = json!({"state": "Stopped"});
    change(world, || Arc::clone(&context), stopped, "Stopped").await;
    (first..3).for_each(|ordinal| world.lock().stop_pod(ordinal));
    world.lock().patch_spec(&json!({"state": "Running"}));
    next_minute(world, &context).await;
    context
}

#[tokio::test]
async fn pods_that_do_not_come_back_are_a_fault_after_five_minutes() {
    for (network, first, reason) in [
        (212, 2, "NodesAway"),
        (213, 1, "QuorumLost"),
        (214, 0, "PodOverdue"),
    ] {
        let (world, client, members) = cluster(network, json!({})).await;
        let context = restart_without(&world, &client, first).await;
        for minute in 1..=6 {
            let found = next_minute(&world, &context).await;
            let expected = (minute >= 5).then_some(reason);
            assert_eq!(degraded(&found), expected, "minute {minute}");
            assert_eq!(ready(&found)[0], "False");
        }
        members.abort();
    }
}

#[tokio::test]
async fn what_the_operator_did_not_cause_is_a_fault_at_once() {
    let (world, client, members) = cluster(215, json!({})).await;
    let context = operator(&client, &world);
    let same = || Arc::clone(&context);
    change(&world, same, new_filter("debug"), "AsWanted").await;
    world.lock().delete_pod(1);
    assert_eq!(degraded(&look(&world, &context).await), Some("NodesAway"));
    settle(&world, &client, "the pod is back").await;

    // A planned start does not hide that a volume is gone.
    let context = restart_without(&world, &client, 2).await;
    next_minute(&world, &context).await;
    assert_eq!(degraded(&next_minute(&world, &context).await), None);
    world.lock().lose_volume(2);
    assert_eq!(degraded(&look(&world, &context).await), Some("NodesAway"));
    members.abort();
}

#[tokio::test]
async fn an_unfinished_resize_is_not_ready_and_at_last_a_fault() {
    let (world, client, members) = cluster(216, json!({})).await;
    let context = operator(&client, &world);
    let same = || Arc::clone(&context);
    let size = |size: &str| json!({"storage": {"size": size}});
    world.lock().largest_volume = 10 << 30;
    change(&world, same, size("20Gi"), "Resizing").await;
    for _ in 0..15 {
        assert_eq!(ready(&next_minute(&world, &context).await)[0], "False");
    }
    assert_eq!(degraded(&world.lock().cluster()), Some("ResizeOverdue"));

    // The claims go on asking for more, as Kubernetes never lowers them to their capacity.
    world.lock().patch_spec(&size("10Gi"));
    settle(&world, &client, "the old size").await;
    assert_eq!(ready(&world.lock().cluster()), ["True", "AsWanted"]);
    members.abort();
}

#[tokio::test]
async fn pods_are_restarted_only_if_their_file_systems_do_not_grow_otherwise() {
    let (world, client, members) = cluster(217, json!({})).await;
    let context = operator(&client, &world);
    for (size, is_offline) in [("20Gi", false), ("30Gi", true)] {
        world.lock().resizes_offline = is_offline;
        let (before, spec) = (pod_ids(&world), json!({"storage": {"size": size}}));
        change(&world, || Arc::clone(&context), spec, "AsWanted").await;
        let after = pod_ids(&world);
        let kept = after.iter().filter(|uid| before.contains(uid)).count();
        assert_eq!(kept, if is_offline { 0 } else { 3 });
        let claims = world.lock().list(CLAIMS);
        for claim in claims {
            assert_eq!(claim["status"], json!({"capacity": {"storage": size}}));
        }
    }
    members.abort();
}

#[tokio::test]
async fn a_restart_that_has_not_helped_is_not_repeated() {
    let (world, client, members) = cluster(218, json!({})).await;
    let pending = json!({"status": {"conditions": [
        {"type": "FileSystemResizePending", "status": "True", "lastTransitionTime": "2001-01-01T00:00:00Z"},
    ]}});
    let patched = world.lock().patch_status(CLAIMS, "data-demo-1", &pending);
    patched.unwrap();
    let (before, context) = (pod_ids(&world), operator(&client, &world));
    for _ in 0..5 {
        next_minute(&world, &context).await;
    }
    assert_eq!(pod_ids(&world), before);
    members.abort();
}

#[tokio::test]
async fn cert_manager_has_time_to_answer() {
    let (world, client, nodes) = secured(211).await;
    settle(&world, &client, "creation").await;
    let context = operator(&client, &world);
    let issuer = json!({"tls": {"issuerRef": {"name": "corporate"}}});
    world.lock().patch_spec(&issuer);
    look(&world, &context).await;
    let found = look(&world, &context).await;
    assert_eq!((degraded(&found), ready(&found)[0]), (None, "False"));
    let found = next_minute(&world, &context).await;
    assert_eq!(degraded(&found), Some("NoCertificates"));
    nodes.stop().await;
}

#[tokio::test]
async fn argo_cd_prunes_neither_the_ca_nor_the_claims() {
    let (world, client, nodes) = secured(212).await;
    settle(&world, &client, "creation").await;
    let mut objects = world.lock().list(CLAIMS);
    objects.push(world.lock().get("secrets", "demo-ca").unwrap());
    assert_eq!(objects.len(), 4);
    for object in objects {
        let option = |name: &str| {
            object["metadata"]["annotations"][format!("argocd.argoproj.io/{name}-options")].clone()
        };
        assert_eq!(option("sync"), "Prune=false,Delete=false");
        assert_eq!(option("compare"), "IgnoreExtraneous");
    }
    nodes.stop().await;
}

/// kstatus takes an object for ready if its generation is observed and no `Ready` says otherwise.
#[tokio::test]
async fn a_backup_that_has_not_run_never_looks_finished() {
    let (world, client, members) = cluster(219, json!({})).await;
    let once = json!({
        "metadata": {"name": "once", "namespace": "default", "uid": "once", "generation": 1},
        "spec": {"clusterRef": {"name": "demo"}, "store": store()},
    });
    world.lock().plant("syncbackups/once", once);
    let context = operator(&client, &world);
    for _ in 0..3 {
        let ended = Box::pin(backup::reconcile("default", "once", &context)).await;
        assert!(ended.is_ok(), "{ended:?}");
        let found = world.lock().get("syncbackups", "once").unwrap();
        assert_eq!(found["status"]["observedGeneration"], 1);
        assert_eq!(ready(&found)[0], "False");
    }
    members.abort();
}
