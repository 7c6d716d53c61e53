//! Which objects a change of their cluster concerns.

use kube::runtime::reflector;
use serde_json::json;

use super::*;
use crate::crd::v1alpha1::SyncQueue;

fn queue(name: &str, cluster: &str, is_as_wanted: bool) -> Guarded<SyncQueue> {
    let status = if is_as_wanted { "True" } else { "False" };
    let condition = json!({
        "type": "Available", "status": status, "reason": "", "message": "", "observedGeneration": 1,
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    });
    let queue = json!({
        "apiVersion": "lockstep.dev/v1alpha1", "kind": "SyncQueue",
        "metadata": {"name": name, "namespace": "default", "generation": 1},
        "spec": {"clusterRef": {"name": cluster}}, "status": {"conditions": [condition]},
    });
    serde_json::from_value(queue).unwrap()
}

/// Otherwise it would be said for an hour that a queue is as wanted whose cluster has gone.
#[test]
fn a_cluster_that_goes_or_has_other_defaults_concerns_whatever_was_in_it() {
    let (known, mut writer) = reflector::store();
    for queue in [
        queue("kept", "demo", true),
        queue("waits", "demo", false),
        queue("anothers", "other", false),
    ] {
        writer.apply_watcher_event(&watcher::Event::Apply(queue));
    }
    let demo = |deleted: Option<&str>| -> Guarded<SyncCluster> {
        let metadata =
            json!({"name": "demo", "namespace": "default", "deletionTimestamp": deleted});
        let cluster = json!({
            "apiVersion": "lockstep.dev/v1alpha1", "kind": "SyncCluster", "metadata": metadata, "spec": {},
        });
        serde_json::from_value(cluster).unwrap()
    };
    let mut defaults = Defaults::new();
    let mut names = |change: watcher::Event<Guarded<SyncCluster>>| {
        let concerned = concerned::<SyncQueue>(&known, &mut defaults, &change).into_iter();
        let mut names: Vec<String> = concerned.map(|object| object.name).collect();
        names.sort();
        names
    };
    assert_eq!(names(watcher::Event::Apply(demo(None))), ["waits"]);
    assert_eq!(names(watcher::Event::InitApply(demo(None))), ["waits"]);
    let leaving = demo(Some("2026-01-01T00:00:00Z"));
    let mut other = demo(None);
    other.0.as_mut().unwrap().spec.queue.max_deliveries = Some(3);
    for change in [
        watcher::Event::Apply(other),
        watcher::Event::Apply(leaving),
        watcher::Event::Delete(demo(None)),
    ] {
        assert_eq!(names(change), ["kept", "waits"]);
    }
}
