//! Pods that share a machine: they are reported, and moved apart when that helps.

use std::{net::Ipv4Addr, sync::Arc};

use kube::{Client, runtime::reflector::ObjectRef};
use lockstep_operator::{
    controllers::cluster::{
        build::{MACHINE_ANNOTATION, PLACEMENT_ANNOTATION, ZONE_ANNOTATION},
        machines::rezoned,
        reconcile,
    },
    crd::v1alpha1::SyncCluster,
};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{
    api,
    member::serve,
    operator, settle,
    world::{Shared, World},
};

/// Three nodes on two machines: the second has pods 1 and 2.
async fn crowded(last: u8) -> (Shared, Client, tokio::task::JoinHandle<()>) {
    let network = Ipv4Addr::new(127, 164, last, 0);
    let mut world = World::new(network, json!({}));
    world.scheduled = [(2, 1)].into();
    world.machines = 2;
    let world: Shared = Arc::new(Mutex::new(world));
    let client = api::client(&world);
    let members = serve(Arc::clone(&world), network).await;
    settle(&world, &client, "creation").await;
    (world, client, members)
}

/// A third machine comes, and the scheduler picks these machines for the next pods.
fn make_room(world: &Shared, moved: u32, extra: u32) {
    let mut world = world.lock();
    world.machines = 3;
    world.scheduled = [(2, moved), (3, extra)].into();
}

/// Checks the condition's status, and that its reason and message have these words.
#[track_caller]
fn assert_condition(world: &Shared, kind: &str, status: &str, words: &[&str]) {
    let cluster = world.lock().cluster();
    let conditions = cluster["status"]["conditions"].as_array().unwrap();
    let found = conditions.iter().find(|it| it["type"] == kind).unwrap();
    assert_eq!(found["status"], status, "{found}");
    let text = found.to_string();
    assert!(words.iter().all(|it| text.contains(it)), "{found}");
}

fn of_each(world: &Shared, plural: &str, pointer: &str) -> Vec<Value> {
    let objects = world.lock().list(plural);
    let values = objects.iter().map(|it| it.pointer(pointer).cloned());
    values.map(Option::unwrap_or_default).collect()
}

fn volumes(world: &Shared) -> Vec<Value> {
    of_each(world, "persistentvolumeclaims", "/metadata/uid")
}

/// The machines that the nodes were told.
fn told(world: &Shared) -> Vec<Value> {
    let key = MACHINE_ANNOTATION.replace('/', "~1");
    of_each(world, "pods", &format!("/metadata/annotations/{key}"))
}

#[tokio::test]
async fn a_crowded_machine_is_named_and_one_node_moves_when_there_is_room() {
    let (world, client, members) = crowded(1).await;
    let named = ["MachineHoldsMajority", "machine machine-1 or zone zone-1"];
    assert_condition(&world, "FaultTolerant", "False", &named);
    assert_condition(&world, "Ready", "True", &["machine-1"]);
    let before = volumes(&world);

    world
        .lock()
        .patch_spec(&json!({"maintenance": {"inProgress": true}}));
    make_room(&world, 2, 2);
    settle(&world, &client, "maintenance").await;
    assert_eq!(volumes(&world), before);

    world.lock().patch_spec(&json!({"maintenance": null}));
    settle(&world, &client, "the move").await;
    assert_condition(&world, "FaultTolerant", "True", &[]);
    assert_condition(&world, "Ready", "True", &[]);
    assert_eq!(told(&world), ["machine-0", "machine-1", "machine-2"]);
    assert_eq!(volumes(&world)[..2], before[..2]);
    let cluster = world.lock().cluster();
    assert_eq!(
        cluster["metadata"]["annotations"][PLACEMENT_ANNOTATION],
        "{}"
    );
    members.abort();
}

#[tokio::test]
async fn a_move_that_gains_nothing_is_not_repeated() {
    // Where the extra pod lands, and whether a volume is replaced.
    for (last, extra, is_replaced) in [(2, 1, false), (3, 2, true)] {
        let (world, client, members) = crowded(last).await;
        let before = volumes(&world);
        make_room(&world, 1, extra);
        settle(&world, &client, "an attempt").await;
        let after = volumes(&world);
        assert_eq!((after.len(), after != before), (3, is_replaced));
        settle(&world, &client, "another operator").await;
        assert_eq!(volumes(&world), after);
        assert_condition(&world, "FaultTolerant", "False", &["did not help"]);
        assert_condition(&world, "Ready", "True", &[]);
        members.abort();
    }
}

#[tokio::test]
async fn what_was_crowded_before_the_upgrade_moves_only_on_request() {
    let (world, client, members) = crowded(4).await;
    let before = volumes(&world);
    make_room(&world, 1, 2);
    world.lock().backdate("old");
    world.lock().annotate(PLACEMENT_ANNOTATION, &Value::Null);
    let allowed = json!({"upgrade": {"allowFullStop": true}});
    world.lock().patch_spec(&allowed);
    settle(&world, &client, "the upgrade").await;
    assert_eq!(volumes(&world), before);
    assert_eq!(told(&world), vec![Value::Null; 3]);
    assert_condition(&world, "FaultTolerant", "False", &["before the upgrade"]);

    make_room(&world, 2, 2);
    let mut cluster = world.lock().cluster();
    cluster["metadata"]["annotations"][PLACEMENT_ANNOTATION] = json!("{}");
    world.lock().plant("syncclusters/demo", cluster);
    settle(&world, &client, "the move").await;
    assert_condition(&world, "FaultTolerant", "True", &[]);
    members.abort();
}

#[tokio::test]
async fn a_node_moves_to_the_machine_that_a_scale_down_has_emptied() {
    let (world, client, members) = crowded(5).await;
    let before = volumes(&world);
    make_room(&world, 2, 2);
    world.lock().patch_spec(&json!({"nodes": 4}));
    settle(&world, &client, "a fourth node").await;
    assert_eq!(volumes(&world)[..3], before[..]);
    assert_eq!(
        told(&world),
        ["machine-0", "machine-1", "machine-1", "machine-2"]
    );

    world.lock().patch_spec(&json!({"nodes": 3}));
    settle(&world, &client, "the scale-down").await;
    assert_eq!(told(&world), ["machine-0", "machine-1", "machine-2"]);
    assert_condition(&world, "FaultTolerant", "True", &[]);
    members.abort();
}

#[tokio::test]
async fn a_change_of_zones_is_noticed_while_the_pods_run() {
    let (world, client, members) = crowded(6).await;
    make_room(&world, 2, 2);
    settle(&world, &client, "the move").await;
    let pods = of_each(&world, "pods", "/metadata/uid");
    let context = operator(&client, &world);
    let cluster: SyncCluster = serde_json::from_value(world.lock().cluster()).unwrap();
    let this = ObjectRef::from_obj(&cluster);
    let reconciled = Box::pin(reconcile(Arc::new(cluster), Arc::clone(&context))).await;
    assert!(reconciled.is_ok());
    let seen = vec![("demo", context.memory.sites(&this))];
    assert_eq!(rezoned(&client, seen.clone()).await, [""; 0]);

    let noted = format!(
        "/metadata/annotations/{}",
        ZONE_ANNOTATION.replace('/', "~1")
    );
    for (zone, status, reason) in [("", "True", "Spread"), ("one", "False", "losing zone one")] {
        world.lock().only_zone = Some(zone);
        assert_eq!(rezoned(&client, seen.clone()).await, ["demo"]);
        settle(&world, &client, "other labels").await;
        assert_condition(&world, "FaultTolerant", status, &[reason]);
        assert_eq!(of_each(&world, "pods", &noted), [zone; 3]);
    }
    assert_eq!(of_each(&world, "pods", "/metadata/uid"), pods);
    members.abort();
}
