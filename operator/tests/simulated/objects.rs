//! Objects that are not the cluster's, or that are refused.
//!
//! What merely has the cluster's name is left as it is, and what a cluster can be kept without does not keep
//! a lost machine from being replaced. The status says so.

use std::{net::Ipv4Addr, sync::Arc};

use kube::Client;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{
    api,
    member::serve,
    settle,
    world::{Shared, World},
};

/// A condition's status, reason and message.
pub(crate) fn condition<'a>(cluster: &'a Value, kind: &str) -> Option<[&'a str; 3]> {
    let conditions = cluster["status"]["conditions"].as_array()?;
    let found = conditions.iter().find(|found| found["type"] == kind)?;
    Some(["status", "reason", "message"].map(|field| found[field].as_str().unwrap_or_default()))
}

/// The reason of `Degraded`, where that is true.
pub(crate) fn degraded(cluster: &Value) -> Option<&str> {
    let [status, reason, _] = condition(cluster, "Degraded")?;
    (status == "True").then_some(reason)
}

/// An object of the cluster's name that somebody else has made, and owns together with the cluster.
fn foreign(shared: bool) -> Value {
    let mut object = json!({
        "metadata": {"name": "demo", "uid": "theirs", "labels": {"made-by": "hand"}},
        "spec": {"theirs": true},
    });
    if shared {
        object["metadata"]["ownerReferences"] = json!([{"uid": "cluster", "kind": "SyncCluster", "name": "demo", "apiVersion": "lockstep.dev/v1alpha1"}]);
    }
    object
}

async fn world(last: u8, spec: Value) -> (Shared, Client, tokio::task::JoinHandle<()>) {
    let network = Ipv4Addr::new(127, 61, last, 0);
    let world: Shared = Arc::new(Mutex::new(World::new(network, spec)));
    let client = api::client(&world);
    let members = serve(Arc::clone(&world), network).await;
    (world, client, members)
}

#[tokio::test]
async fn what_is_not_the_clusters_is_left_as_it_is() {
    let optional = ["networkpolicies", "podmonitors", "poddisruptionbudgets"];
    for (at, plural) in optional.into_iter().enumerate() {
        for is_wanted in [true, false] {
            let spec = json!({
                "networkPolicy": {"enabled": is_wanted}, "monitoring": {"podMonitor": is_wanted},
            });
            let last = u8::try_from(1 + at * 2 + usize::from(is_wanted)).unwrap();
            let (world, client, members) = world(last, spec).await;
            let theirs = foreign(is_wanted);
            world
                .lock()
                .plant(&format!("{plural}/demo"), theirs.clone());
            settle(&world, &client, plural).await;
            world.lock().patch_spec(&json!({"nodes": 4}));
            settle(&world, &client, plural).await;
            {
                let world = world.lock();
                let found = world.get(plural, "demo").unwrap();
                assert_eq!(found["spec"], theirs["spec"], "{plural}");
                assert_eq!(found["metadata"]["labels"], theirs["metadata"]["labels"]);
                let pods = world.list("pods").len();
                assert_eq!(pods, 4, "{plural}: the cluster is kept all the same");
                let is_asked_for = is_wanted || plural == "poddisruptionbudgets";
                let expected = is_asked_for.then_some("ForeignObject");
                assert_eq!(degraded(&world.cluster()), expected, "{plural}");
            }
            members.abort();
        }
    }
}

#[tokio::test]
async fn nothing_is_founded_on_anothers_service_account() {
    let (world, client, members) = world(20, json!({})).await;
    world.lock().plant("serviceaccounts/demo", foreign(false));
    settle(&world, &client, "a foreign ServiceAccount").await;
    {
        let world = world.lock();
        let found = world.get("serviceaccounts", "demo").unwrap();
        assert_eq!(found["metadata"]["labels"], json!({"made-by": "hand"}));
        assert_eq!(world.list("statefulsets"), [] as [Value; 0]);
        assert!(degraded(&world.cluster()).is_some());
    }
    members.abort();
}

#[tokio::test]
async fn a_cluster_may_have_the_operators_name() {
    let (world, client, members) = world(40, json!({})).await;
    let plurals = ["serviceaccounts", "networkpolicies", "poddisruptionbudgets"];
    let labels = json!({"app.kubernetes.io/name": "lockstep-operator"});
    for plural in plurals {
        let object = json!({"metadata": {"name": "demo", "uid": plural, "labels": labels}});
        world.lock().plant(&format!("{plural}/demo"), object);
    }
    settle(&world, &client, "the chart's objects").await;
    assert_eq!(degraded(&world.lock().cluster()), None);
    for plural in plurals {
        let found = world.lock().get(plural, "demo").unwrap();
        assert_eq!(found["metadata"]["labels"], labels);
        world.lock().uproot(&format!("{plural}/demo"));
    }
    settle(&world, &client, "an operator that has moved").await;
    for plural in plurals {
        let found = world.lock().list(plural);
        let names: Vec<&Value> = found.iter().map(|one| &one["metadata"]["name"]).collect();
        assert_eq!(names, [&json!("demo-nodes")], "{plural}");
    }
    let set = world.lock().get("statefulsets", "demo").unwrap();
    let pod = &set["spec"]["template"]["spec"];
    assert_eq!(pod["serviceAccountName"], "demo-nodes");
    members.abort();
}

#[tokio::test]
async fn a_refused_network_policy_does_not_keep_a_lost_machine_from_being_replaced() {
    let (world, client, members) = world(21, json!({})).await;
    world.lock().deny("networkpolicies");
    settle(&world, &client, "creation").await;
    assert_eq!(degraded(&world.lock().cluster()), Some("ObjectRefused"));
    world.lock().lose_machine(1);
    settle(&world, &client, "a lost machine").await;
    {
        let world = world.lock();
        assert!(world.is_whole(), "{:#}", world.picture());
    }
    members.abort();
}

/// As for a `podTemplate` that the API server does not accept: only what changes the StatefulSet has to wait.
#[tokio::test]
async fn a_refused_stateful_set_does_not_keep_a_cluster_from_being_repaired() {
    let (world, client, members) = world(23, json!({})).await;
    settle(&world, &client, "creation").await;
    {
        let mut world = world.lock();
        world.deny("statefulsets");
        world.patch_spec(&json!({"storage": {"size": "20Gi"}}));
        world.lose_machine(1);
    }
    settle(&world, &client, "a lost machine and a full disk").await;
    {
        let world = world.lock();
        assert!(world.is_whole(), "{:#}", world.picture());
        let claim = world.get("persistentvolumeclaims", "data-demo-0").unwrap();
        assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "20Gi");
        assert_eq!(degraded(&world.cluster()), Some("Failing"));
    }
    world.lock().allow();
    settle(&world, &client, "a template that is accepted").await;
    assert_eq!(degraded(&world.lock().cluster()), None);
    members.abort();
}

/// Claims that the StatefulSet of a database of the same name has left.
#[tokio::test]
async fn volumes_of_another_application_are_left_as_they_are() {
    let (world, client, members) = world(22, json!({})).await;
    let labels =
        json!({"app.kubernetes.io/name": "postgresql", "app.kubernetes.io/instance": "demo"});
    let theirs = |ordinal: u32| {
        let name = format!("data-demo-{ordinal}");
        json!({"metadata": {"name": name, "uid": format!("theirs-{ordinal}"), "labels": labels},
            "spec": {"resources": {"requests": {"storage": "10Gi"}}}})
    };
    let path = |ordinal: u32| format!("persistentvolumeclaims/data-demo-{ordinal}");
    let assert_theirs = |world: &World, ordinal: u32| {
        let found = world.get("persistentvolumeclaims", &format!("data-demo-{ordinal}"));
        assert_eq!(found.unwrap()["metadata"]["labels"], labels);
        assert_eq!(degraded(&world.cluster()), Some("ForeignVolume"));
    };
    for ordinal in [0, 4] {
        world.lock().plant(&path(ordinal), theirs(ordinal));
    }
    settle(&world, &client, "volumes of a database").await;
    assert_theirs(&world.lock(), 0);
    assert_eq!(world.lock().list("pods"), [] as [Value; 0]);

    world.lock().uproot(&path(0));
    settle(&world, &client, "a name that is free").await;
    assert!(world.lock().is_whole());
    assert_eq!(degraded(&world.lock().cluster()), None);

    world.lock().patch_spec(&json!({"nodes": 5}));
    settle(&world, &client, "a name that is taken").await;
    assert_theirs(&world.lock(), 4);
    assert!(world.lock().is_whole());
    world.lock().patch_spec(&json!({"nodes": 3}));
    settle(&world, &client, "three nodes").await;
    let found = world.lock().get("persistentvolumeclaims", "data-demo-4");
    assert_eq!(found.unwrap()["metadata"]["labels"], labels);
    members.abort();
}
