//! The manifests are what Kubernetes and the nodes need.

mod overlay;
mod scheduling;
mod security;
mod services;

use std::time::SystemTime;

use serde_json::{Value, json};

use super::{BuildError, Objects, Served, build};
use crate::{
    controllers::cluster::{
        certificates,
        plan::{Plan, Release, Step, Waiting},
        validate::{Valid, validate},
    },
    crd::v1alpha1::SyncCluster,
};

fn valid(spec: Value) -> Valid {
    let cluster: SyncCluster = serde_json::from_value(json!({
        "apiVersion": "lockstep.dev/v1alpha1", "kind": "SyncCluster",
        "metadata": {"name": "demo", "namespace": "apps", "uid": "u-1"}, "spec": spec,
    }))
    .unwrap();
    validate(&cluster, None, "lockstep-node:1").unwrap()
}

fn plan(replicas: u32) -> Plan {
    Plan {
        replicas,
        storage_bytes: 10 << 30,
        leaving: None,
        release: Release {
            image: Some("lockstep-node:1".to_owned()),
            ..Release::default()
        },
        step: Step::Wait(Waiting::Creating),
    }
}

fn objects(spec: Value) -> Result<Objects, BuildError> {
    build(
        &valid(spec),
        &plan(3),
        Served::default(),
        1,
        "default/lockstep-operator",
        None,
    )
}

fn pod(objects: &Objects) -> Value {
    serde_json::to_value(&objects.stateful_set).unwrap()["spec"]["template"].take()
}

fn environment(objects: &Objects, name: &str) -> String {
    let pod = pod(objects);
    let env = pod["spec"]["containers"][0]["env"].as_array().unwrap();
    let found = env
        .iter()
        .find(|variable| variable["name"] == name)
        .unwrap();
    found["value"].as_str().unwrap().to_owned()
}

/// Otherwise an upgrade of the operator would roll every cluster.
#[test]
fn lock_shards_are_in_the_template_only_if_set() {
    let unset = pod(&objects(json!({})).unwrap()).to_string();
    assert!(!unset.contains("LOCK_SHARDS"), "{unset}");
    let set = objects(json!({"lockShards": 3})).unwrap();
    assert_eq!(environment(&set, "LOCKSTEP_LOCK_SHARDS"), "3");
}

#[test]
fn founders_are_as_many_as_replicas_and_the_same_for_every_size() {
    let three = objects(json!({})).unwrap();
    let seven = objects(json!({"nodes": 7})).unwrap();
    assert_eq!(
        environment(&three, "LOCKSTEP_INITIAL_NODES"),
        "demo-0.demo-peers.apps.svc:7401,demo-1.demo-peers.apps.svc:7401,demo-2.demo-peers.apps.svc:7401"
    );
    assert_eq!(pod(&three), pod(&seven), "scaling restarts nobody");
}

#[test]
fn everything_is_owned_and_labelled() {
    let valid = valid(json!({"monitoring": {"podMonitor": true}, "tls": {}}));
    let tls = valid.tls.as_ref().unwrap();
    let (none, now) = (certificates::Seen::default(), SystemTime::now());
    let certificates = certificates::renew(&valid, tls, 3, &none, now).unwrap();
    let Objects {
        secrets,
        news: _,
        certificate: _,
        service_account,
        peers,
        clients,
        node_services: _,
        budget,
        network_policy,
        pod_monitor,
        stateful_set,
        image_check: _,
    } = build(
        &valid,
        &plan(3),
        Served {
            pod_monitor: true,
            ..Served::default()
        },
        1,
        "default/lockstep-operator",
        Some(&certificates),
    )
    .unwrap();
    let names = secrets.iter().map(|secret| secret.metadata.name.as_deref());
    let names: Vec<&str> = names.flatten().collect();
    let expected = [
        "ca",
        "nodes-tls",
        "admin-tls",
        "client-tls",
        "operator-tls",
        "monitor-token",
    ];
    assert_eq!(names, expected.map(|name| format!("demo-{name}")));
    let secrets = secrets.into_iter().map(serde_json::to_value);
    let all = [
        serde_json::to_value(service_account),
        serde_json::to_value(peers),
        serde_json::to_value(clients),
        serde_json::to_value(budget),
        serde_json::to_value(network_policy.unwrap()),
        serde_json::to_value(pod_monitor.unwrap()),
        serde_json::to_value(stateful_set),
    ];
    for object in all.into_iter().chain(secrets) {
        let object = object.unwrap();
        // The CA is retained, as the volumes are.
        let owner = (object["metadata"]["name"] != "demo-ca").then_some("u-1");
        assert_eq!(
            object["metadata"]["ownerReferences"][0]["uid"].as_str(),
            owner,
            "{object}"
        );
        assert_eq!(
            object["metadata"]["labels"]["app.kubernetes.io/instance"], "demo",
            "{object}"
        );
        assert_eq!(object["metadata"]["namespace"], "apps", "{object}");
    }
}

#[test]
fn a_platform_that_assigns_users_is_left_to_it() {
    let served = Served {
        assigns_users: true,
        ..Served::default()
    };
    let made = build(
        &valid(json!({})),
        &plan(3),
        served,
        1,
        "default/lockstep-operator",
        None,
    )
    .unwrap();
    let context = &pod(&made)["spec"]["securityContext"];
    for field in ["runAsUser", "runAsGroup", "fsGroup"] {
        assert_eq!(context[field], Value::Null, "{field}");
    }
    assert_eq!(context["runAsNonRoot"], true);
}

#[test]
fn nodes_are_told_only_the_defaults_that_are_set() {
    let plain = pod(&objects(json!({"queue": {}, "cache": {}})).unwrap()).to_string();
    let made = objects(json!({
        "queue": {"partitions": 2, "visibilityTimeout": "1m", "maxDeliveries": 3, "maxMessageSize": "1Ki"},
        "cache": {"capacity": "1.5Gi", "defaults": {"writePolicy": "WriteBackLocal"}},
    }))
    .unwrap();
    for (name, expected) in [
        ("LOCKSTEP_QUEUE_PARTITIONS", "2"),
        ("LOCKSTEP_QUEUE_VISIBILITY_MS", "60000"),
        ("LOCKSTEP_QUEUE_MAX_DELIVERIES", "3"),
        ("LOCKSTEP_QUEUE_MAX_MESSAGE_BYTES", "1024"),
        ("LOCKSTEP_CACHE_CAPACITY_MIB", "1536"),
        ("LOCKSTEP_CACHE_WRITE_POLICY", "back-local"),
    ] {
        assert_eq!(environment(&made, name), expected);
        assert!(!plain.contains(name), "{name}");
    }
}

#[test]
fn settings_of_the_platform_reach_their_objects() {
    let spec = json!({
        "priorityClassName": "high", "imagePullSecrets": [{"name": "registry"}],
        "serviceAccount": {"annotations": {"role": "a"}},
        "service": {
            "type": "LoadBalancer", "loadBalancerClass": "b", "loadBalancerSourceRanges": ["10.0.0.0/8"],
            "externalTrafficPolicy": "Local",
        },
    });
    let made = objects(spec.clone()).unwrap();
    for field in ["priorityClassName", "imagePullSecrets"] {
        assert_eq!(pod(&made)["spec"][field], spec[field]);
    }
    for (field, value) in spec["service"].as_object().unwrap() {
        assert_eq!(&json!(made.clients.spec)[field], value);
    }
    let annotations = json!(made.service_account.metadata.annotations);
    assert_eq!(annotations, json!({"role": "a"}));
}

#[test]
fn an_image_is_checked_where_a_node_could_run_but_without_its_data() {
    let apart =
        json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "host"}]});
    let objects = objects(json!({
        "image": "wanted", "imagePullSecrets": [{"name": "registry"}], "tolerations": [{"key": "db"}],
        "affinity": {"podAntiAffinity": apart}, "podTemplate": {"spec": {"nodeSelector": {"pool": "db"}}},
    }))
    .unwrap();
    let (node, check) = (pod(&objects), json!(objects.image_check));
    for same in [
        "/spec/imagePullSecrets",
        "/spec/tolerations",
        "/spec/nodeSelector",
        "/spec/securityContext",
        "/spec/serviceAccountName",
        "/spec/containers/0/securityContext",
        "/spec/containers/0/imagePullPolicy",
    ] {
        assert_eq!(
            check.pointer(same),
            Some(node.pointer(same).unwrap()),
            "{same}"
        );
    }
    for absent in [
        "/spec/volumes",
        "/spec/initContainers",
        "/spec/affinity/podAntiAffinity",
        "/metadata/labels/app.kubernetes.io~1instance",
    ] {
        assert!(
            node.pointer(absent).is_some() && check.pointer(absent).is_none(),
            "{absent}"
        );
    }
    assert_eq!(check["spec"]["containers"][0]["image"], "wanted");
    assert_eq!(
        node["spec"]["initContainers"][0]["image"],
        "lockstep-node:1"
    );
}

proptest::proptest! {
    /// Kubernetes admits any DNS subdomain as an object's name, but only a DNS label for a Service or a label's value.
    #[test]
    fn a_name_that_kubernetes_admits_fits_everywhere_or_is_refused(
        name in r"[a-z0-9]([-a-z0-9]{0,64}[a-z0-9])?(\.[a-z0-9]{1,3})?",
    ) {
        let cluster: SyncCluster = serde_json::from_value(json!({
            "apiVersion": "lockstep.dev/v1alpha1", "kind": "SyncCluster",
            "metadata": {"name": name, "namespace": "apps", "uid": "u-1"},
            "spec": {"nodes": 11, "service": {"nodeDomain": "example.com"}},
        }))
        .unwrap();
        let valid = match validate(&cluster, None, "lockstep-node:1") {
            Ok(valid) => valid,
            Err(problems) => {
                assert!(problems.iter().all(|it| it.field == "metadata.name"), "{problems:?}");
                return Ok(());
            }
        };
        let objects = build(&valid, &plan(11), Served::default(), 1, "default/operator", None).unwrap();
        let services = objects.node_services.iter().chain([&objects.peers, &objects.clients]);
        let names = services.map(|it| &it.metadata).chain([&objects.image_check.metadata]);
        // The StatefulSet's controller labels its pods with its name and a hash of ten characters.
        for label in names.filter_map(|it| it.name.clone()).chain([format!("{name}-0123456789")]) {
            assert!(label.len() <= 63 && !label.contains('.'), "{label}");
            assert!(label.starts_with(|first: char| first.is_ascii_lowercase()), "{label}");
        }
    }
}
