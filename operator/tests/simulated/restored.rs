//! Objects that come back without status, UID and owners, as from Velero.

use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use kube::Client;
use lockstep_operator::{controllers::cluster, crd::v1alpha1::SyncUser};
use serde_json::{Value, json};

use crate::{
    backups::{assert_open, bootstrap, day, end_jobs, store},
    objects::{condition, degraded},
    operator,
    queues::settle_held,
    settle,
    tls::secured,
    upkeep::cluster,
    users,
    world::Shared,
};

const CLAIMS: &str = "persistentvolumeclaims";
const ID: &str = "lockstep.dev/cluster-id";

fn path(plural: &str, object: &Value) -> String {
    format!("{plural}/{}", object["metadata"]["name"].as_str().unwrap())
}

fn edit(world: &Shared, plural: &str, change: impl Fn(&mut Value)) {
    let mut world = world.lock();
    for mut object in world.list(plural) {
        change(&mut object);
        world.plant(&path(plural, &object), object);
    }
}

fn delete(world: &Shared, plural: &str) {
    edit(world, plural, |object| {
        object["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    });
}

fn recreate(world: &Shared, plural: &str) {
    edit(world, plural, |object| {
        // The default of the CRDs.
        object["status"] = json!({"observedGeneration": 0});
        let metadata = &mut object["metadata"];
        metadata["uid"] = json!(format!("new-{}", metadata["uid"].as_str().unwrap()));
        metadata["creationTimestamp"] = json!("2026-01-02T06:00:00Z");
        metadata["ownerReferences"] = json!([]);
    });
}

fn forget(world: &Shared, plural: &str, annotation: &str) {
    edit(world, plural, |object| {
        if let Some(all) = object["metadata"]["annotations"].as_object_mut() {
            all.remove(annotation);
        }
    });
}

/// All objects of the cluster are lost, except its claims and these.
fn disaster(world: &Shared, restored: &[&str]) {
    recreate(world, "syncclusters");
    for plural in [
        "statefulsets",
        "pods",
        "services",
        "serviceaccounts",
        "networkpolicies",
        "poddisruptionbudgets",
        "podmonitors",
    ] {
        if restored.contains(&plural) {
            recreate(world, plural);
        } else {
            delete(world, plural);
        }
    }
}

fn statuses(world: &Shared) -> Vec<Value> {
    let backups = world.lock().list("syncbackups").into_iter();
    backups.map(|backup| backup["status"].clone()).collect()
}

/// Gives the Job of the first backup.
async fn schedule(world: &Shared, client: &Client, end: &str) -> String {
    let daily = json!({
        "metadata": {"name": "daily", "namespace": "default", "uid": "first", "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"clusterRef": {"name": "demo"}, "schedule": "0 3 * * *", "store": store(), "retention": {"keepLast": 1, "keepFor": "48h"}},
    });
    world.lock().plant("syncbackupschedules/daily", daily);
    day(world, client, 1, end).await.remove(0)
}

#[tokio::test]
async fn backups_keep_their_files_their_age_and_their_schedule() {
    let (world, client, members) = cluster(140, json!({})).await;
    let first = schedule(&world, &client, "Complete").await;
    day(&world, &client, 2, "Failed").await;
    // As an earlier release has left them.
    forget(&world, "syncbackups", "lockstep.dev/backup");
    forget(&world, "syncbackupschedules", "lockstep.dev/schedule-uid");
    day(&world, &client, 2, "Complete").await;
    let before = statuses(&world);
    recreate(&world, "syncbackups");
    recreate(&world, "syncbackupschedules");
    assert_eq!(day(&world, &client, 2, "Complete").await, [""; 0]);
    assert_eq!(statuses(&world), before);
    let third = day(&world, &client, 3, "Complete").await;
    assert_eq!(third[1..], [first.replace("save", "delete")]);
    members.abort();
}

#[tokio::test]
async fn a_backup_of_unknown_outcome_does_not_run_again() {
    let (world, client, members) = cluster(141, json!({})).await;
    schedule(&world, &client, "Suspended").await;
    for _ in ["while it ran", "from an earlier release"] {
        recreate(&world, "syncbackups");
        assert_eq!(day(&world, &client, 1, "Complete").await, [""; 0]);
        let backup = world.lock().list("syncbackups").remove(0);
        assert_eq!(condition(&backup, "Ready").unwrap()[1], "OutcomeUnknown");
        forget(&world, "syncbackups", "lockstep.dev/backup");
    }
    members.abort();
}

#[tokio::test]
async fn a_copy_from_another_namespace_does_not_delete_the_originals_file() {
    let (world, client, members) = cluster(142, json!({})).await;
    schedule(&world, &client, "Complete").await;
    recreate(&world, "syncbackups");
    edit(&world, "syncbackups", |backup| {
        *backup = backup
            .to_string()
            .replace("default/demo/", "shop/demo/")
            .parse()
            .unwrap();
    });
    assert_eq!(day(&world, &client, 3, "Complete").await.len(), 1);
    assert_eq!(statuses(&world).len(), 1);
    members.abort();
}

#[tokio::test]
async fn a_cluster_without_its_data_runs_its_bootstrap() {
    for (last, restored) in (143..).zip([
        &[][..],
        &["statefulsets"],
        &["statefulsets", CLAIMS],
        &[CLAIMS],
    ]) {
        let (world, client, members) = cluster(last, json!({})).await;
        disaster(&world, restored);
        if !restored.contains(&CLAIMS) {
            delete(&world, CLAIMS);
        }
        world.lock().wipe(&"d".repeat(32));
        world.lock().patch_spec(&bootstrap());
        settle(&world, &client, "empty volumes").await;
        assert_open(&world, false);
        assert_eq!(
            end_jobs(&world, "Complete"),
            ["restore --file=p/f"],
            "{restored:?}"
        );
        settle(&world, &client, "the restore").await;
        assert_open(&world, true);
        assert_eq!(
            world.lock().cluster()["metadata"]["annotations"],
            json!({ID: "d".repeat(32), "lockstep.dev/placement": "{}"})
        );
        members.abort();
    }
}

#[tokio::test]
async fn a_cluster_waits_for_claims_that_are_restored_after_it() {
    let (world, client, members) = cluster(147, json!({})).await;
    let claims = world.lock().list(CLAIMS);
    disaster(&world, &[]);
    delete(&world, CLAIMS);
    world.lock().patch_spec(&bootstrap());
    let context = operator(&client, &world);
    for _ in 0..5 {
        let object = serde_json::from_value(world.lock().cluster()).unwrap();
        Box::pin(cluster::reconcile(Arc::new(object), Arc::clone(&context)))
            .await
            .unwrap();
    }
    assert_eq!(world.lock().list("services").len(), 0);
    for claim in claims {
        world.lock().plant(&path(CLAIMS, &claim), claim);
    }
    settle(&world, &client, "its claims").await;
    assert_open(&world, true);
    assert_eq!(
        world.lock().cluster()["metadata"]["annotations"],
        json!({ID: "c".repeat(32), "lockstep.dev/placement": "{}"})
    );
    members.abort();
}

#[tokio::test]
async fn volumes_from_another_namespace_are_refused_by_name() {
    for (last, is_noted) in [(148, true), (149, false)] {
        let (world, client, members) = cluster(last, json!({})).await;
        if is_noted {
            disaster(&world, &[]);
        } else {
            disaster(&world, &["statefulsets"]);
            forget(&world, CLAIMS, "lockstep.dev/origin");
        }
        edit(&world, "syncclusters", |moved| {
            moved["metadata"]["namespace"] = json!("other");
        });
        settle(&world, &client, "another namespace").await;
        assert_eq!(degraded(&world.lock().cluster()), Some("VolumesMoved"));
        assert_eq!(world.lock().list("services").len(), 0);
        members.abort();
    }
}

#[tokio::test]
async fn a_claim_loses_an_annotation_that_another_manager_owns() {
    const TLS: &str = "lockstep.dev/tls";
    let (world, client, members) = cluster(150, json!({})).await;
    edit(&world, CLAIMS, |claim| {
        claim["metadata"]["annotations"][TLS] = json!("true");
    });
    settle(&world, &client, "a stale annotation").await;
    assert!(world.lock().list(CLAIMS)[0]["metadata"]["annotations"][TLS].is_null());
    members.abort();
}

#[tokio::test]
async fn a_user_waits_for_its_secret_but_not_for_ever() {
    let (world, client, nodes) = secured(140).await;
    settle(&world, &client, "creation").await;
    users::apply(&world, &client, "syncusers", "default", json!({})).await;
    world.lock().uproot("secrets/web");
    recreate(&world, "syncusers");
    // Ahead, so that a slow machine has most of a minute.
    let fresh = Timestamp::now() + std::time::Duration::from_secs(29);
    for (created, is_made) in [(fresh, false), (Timestamp::UNIX_EPOCH, true)] {
        edit(&world, "syncusers", |user| {
            user["metadata"]["creationTimestamp"] = json!(created.to_string());
        });
        settle_held::<SyncUser>(&world, &client, "web").await;
        assert_eq!(world.lock().get("secrets", "web").is_ok(), is_made);
    }
    nodes.stop().await;
}
