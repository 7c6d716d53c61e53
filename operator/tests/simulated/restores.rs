//! Restores of chosen queues and namespaces. The tests play the Jobs.

use kube::Client;
use lockstep_operator::controllers::{backup, restore};
use serde_json::{Value, json};

use crate::{
    backups::{end_jobs, store},
    objects::condition,
    operator,
    upkeep::cluster,
    world::Shared,
};

fn plant(world: &Shared, name: &str, labels: &Value, mut spec: Value) {
    spec["clusterRef"] = json!({"name": "demo"});
    let metadata = json!({"name": name, "namespace": "default", "uid": name, "labels": labels});
    let object = json!({"metadata": metadata, "spec": spec});
    world.lock().plant(&format!("syncrestores/{name}"), object);
}

/// A new operator reconciles a restore; gives its phase and its reason.
async fn step(world: &Shared, client: &Client, name: &str) -> String {
    let context = operator(client, world);
    let reconciled = Box::pin(restore::reconcile("default", name, &context));
    reconciled.await.unwrap();
    let found = world.lock().get("syncrestores", name).unwrap();
    let phase = found["status"]["phase"].as_str().unwrap();
    format!("{phase} {}", condition(&found, "Ready").unwrap()[1])
}

#[tokio::test]
async fn a_restore_waits_for_its_backup_and_runs_once() {
    let (world, client, members) = cluster(16, json!({})).await;
    let spec = json!({
        "backupRef": {"name": "monday"},
        "queues": [{"name": "orders"}], "namespaces": [{"name": "$(HOME)", "newName": "old"}],
    });
    plant(&world, "undo", &json!({}), spec);
    assert_eq!(step(&world, &client, "undo").await, "Pending NoBackup");
    let monday = json!({
        "metadata": {"name": "monday", "namespace": "default", "uid": "monday"},
        "spec": {"clusterRef": {"name": "demo"}, "store": store()},
    });
    world.lock().plant("syncbackups/monday", monday);
    for _ in 0..4 {
        let context = operator(&client, &world);
        let reconciled = Box::pin(backup::reconcile("default", "monday", &context));
        reconciled.await.unwrap();
        end_jobs(&world, "Complete");
    }

    for _ in 0..2 {
        assert_eq!(step(&world, &client, "undo").await, "Running Running");
    }
    let job = world.lock().get("jobs", "undo-restore-undo").unwrap();
    let args = job["spec"]["template"]["spec"]["containers"][0]["args"].clone();
    let args: Vec<String> = serde_json::from_value(args).unwrap();
    assert!(
        args[0].starts_with("--file=p/default/demo/monday-"),
        "{args:?}"
    );
    assert_eq!(
        args[1..4],
        [
            "--queue=orders=orders",
            "--namespace=$$(HOME)=old",
            "--report=/dev/termination-log"
        ]
    );
    // Without a pod, the Job's own message stands for the pod's last words.
    let said = "restored queue orders\nleft out 2 waiting follow-ups\n";
    let end = json!({"status": {"conditions": [{"type": "Complete", "status": "True", "message": said}]}});
    world
        .lock()
        .patch_status("jobs", "undo-restore-undo", &end)
        .unwrap();
    assert_eq!(step(&world, &client, "undo").await, "Completed Completed");
    let found = world.lock().get("syncrestores", "undo").unwrap();
    assert_eq!(
        found["status"]["conditions"][0]["message"],
        "the Job undo-restore-undo has completed; restored queue orders; left out 2 waiting follow-ups"
    );

    world
        .lock()
        .delete("jobs", "undo-restore-undo", None)
        .unwrap();
    assert_eq!(step(&world, &client, "undo").await, "Completed Completed");
    assert_eq!(end_jobs(&world, "Complete").len(), 0);
    members.abort();
}

#[tokio::test]
async fn a_copy_and_a_restore_of_nothing_start_no_job() {
    let (world, client, members) = cluster(17, json!({})).await;
    let source = json!({"store": store(), "file": "f"});
    let whole = json!({"source": source, "queues": [{"name": "orders"}]});
    let copied = json!({"velero.io/restore-name": "disaster"});
    plant(&world, "copy", &copied, whole.clone());
    assert_eq!(step(&world, &client, "copy").await, "Failed OutcomeUnknown");
    // Without names, the Job would restore everything.
    plant(&world, "nothing", &json!({}), json!({"source": source}));
    assert_eq!(step(&world, &client, "nothing").await, "Failed InvalidSpec");

    plant(&world, "refused", &json!({}), whole);
    assert_eq!(step(&world, &client, "refused").await, "Running Running");
    assert_eq!(end_jobs(&world, "Failed"), ["restore --file=p/f"]);
    assert_eq!(
        step(&world, &client, "refused").await,
        "Failed RestoreFailed"
    );
    members.abort();
}
