//! The manifests are what Kubernetes and the nodes need.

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

/// What the restricted Pod Security Standard asks for.
#[test]
fn pods_are_restricted() {
    let pod = pod(&objects(json!({})).unwrap());
    let spec = &pod["spec"];
    assert_eq!(spec["securityContext"]["runAsNonRoot"], true);
    assert_eq!(
        spec["securityContext"]["seccompProfile"]["type"],
        "RuntimeDefault"
    );
    assert_eq!(spec["automountServiceAccountToken"], false);
    let container = &spec["containers"][0]["securityContext"];
    assert_eq!(container["allowPrivilegeEscalation"], false);
    assert_eq!(container["capabilities"]["drop"], json!(["ALL"]));
    assert_eq!(container["readOnlyRootFilesystem"], true);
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
    let expected = ["ca", "nodes-tls", "admin-tls", "client-tls", "operator-tls"];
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

/// Templates without TLS stay byte by byte what they were, or an upgrade of the operator would restart everybody.
#[test]
fn only_nodes_with_tls_are_told_of_certificates() {
    let plain = pod(&objects(json!({"tls": {"mode": "Disabled"}})).unwrap());
    assert!(!plain.to_string().contains("tls"), "{plain}");
    assert!(!plain.to_string().contains("scheme"), "{plain}");
    let made = objects(json!({})).unwrap();
    for setting in ["LOCKSTEP_TLS_DIR", "LOCKSTEP_AUTH_DIR"] {
        assert_eq!(environment(&made, setting), "/etc/lockstep-tls");
    }
    let spec = &pod(&made)["spec"];
    let volume = &spec["volumes"][1]["secret"];
    assert_eq!(*volume, json!({"secretName": "demo-nodes-tls"}));
    for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
        let scheme = &spec["containers"][0][probe]["httpGet"]["scheme"];
        assert_eq!(scheme, "HTTPS", "{probe}");
    }
    assert!(super::speaks_tls(
        &serde_json::from_value(spec.clone()).unwrap()
    ));
}

#[test]
fn an_overlay_merges_by_name() {
    let spec = json!({"podTemplate": {
        "metadata": {"annotations": {"team": "x"}},
        "spec": {
            "priorityClassName": "high",
            "containers": [
                {"name": "lockstep", "env": [{"name": "LOCKSTEP_LOG", "value": "debug"}, {"name": "EXTRA", "value": "1"}]},
                {"name": "side", "image": "side:1"},
            ],
        },
    }});
    let made = objects(spec).unwrap();
    assert_eq!(environment(&made, "LOCKSTEP_LOG"), "debug");
    assert_eq!(environment(&made, "EXTRA"), "1");
    assert_eq!(environment(&made, "LOCKSTEP_SHARDS"), "8");
    let pod = pod(&made);
    assert_eq!(pod["metadata"]["annotations"]["team"], "x");
    assert_eq!(pod["spec"]["priorityClassName"], "high");
    assert_eq!(pod["spec"]["containers"][1]["name"], "side");
}

#[test]
fn an_overlay_may_not_hide_pods_from_the_operator() {
    for patch in [
        json!({"metadata": {"labels": {"app.kubernetes.io/instance": "other"}}}),
        json!({"spec": {"containers": [{"name": "lockstep", "ports": [{"name": "client", "containerPort": 1}]}]}}),
        json!({"spec": {"containers": [{"name": "lockstep", "env": [{"name": "LOCKSTEP_DATA_DIR", "value": "/tmp"}]}]}}),
        json!({"spec": {"containers": [{"name": "lockstep", "env": [{"name": "LOCKSTEP_PEER_ADVERTISE", "value": "x:1"}]}]}}),
        json!({"spec": {"containers": [{"name": "lockstep", "volumeMounts": [
            {"name": "scratch", "mountPath": "/var/lib/lockstep"},
        ]}]}}),
        json!({"spec": {"containers": [{"name": "lockstep", "volumeMounts": null}]}}),
        json!({"spec": {"volumes": [{"name": "data", "emptyDir": {}}]}}),
    ] {
        let refused = objects(json!({"podTemplate": patch}));
        assert!(
            matches!(refused, Err(BuildError::Essential(_))),
            "{refused:?}"
        );
    }
    let refused = objects(json!({"podTemplate": {"spec": {"containers": 3}}}));
    assert!(
        matches!(refused, Err(BuildError::Overlay(_))),
        "{refused:?}"
    );
}

#[test]
fn an_overlay_may_mount_the_data_once_more_but_not_elsewhere() {
    let spec = json!({"podTemplate": {"spec": {"containers": [
        {"name": "lockstep", "volumeMounts": [{"name": "data", "mountPath": "/backup", "readOnly": true}]},
    ]}}});
    let made = objects(spec).unwrap();
    let mounts = &pod(&made)["spec"]["containers"][0]["volumeMounts"];
    let places: Vec<&str> = mounts
        .as_array()
        .unwrap()
        .iter()
        .map(|mount| mount["mountPath"].as_str().unwrap())
        .collect();
    assert_eq!(
        places,
        [
            "/var/lib/lockstep",
            "/etc/lockstep-zone",
            "/etc/lockstep-tls",
            "/backup"
        ]
    );
}

#[test]
fn a_misspelt_field_of_an_overlay_is_named() {
    for (patch, expected) in [
        (
            json!({"spec": {"priorityClass": "high"}}),
            ".spec.priorityClass",
        ),
        (
            json!({"spec": {"containers": [{"name": "lockstep", "envs": []}]}}),
            ".spec.containers[0].envs",
        ),
        (json!({"labels": {"team": "x"}}), ".labels"),
    ] {
        let refused = objects(json!({"podTemplate": patch}));
        let Err(BuildError::Unknown(path)) = refused else {
            panic!("{expected}: {refused:?}");
        };
        assert_eq!(path, expected);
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
fn nodes_listen_to_both_families_where_ipv6_comes_first() {
    for (is_ipv6, any) in [(false, "0.0.0.0"), (true, "[::]")] {
        let served = Served {
            is_ipv6,
            ..Served::default()
        };
        let objects = build(
            &valid(json!({})),
            &plan(3),
            served,
            1,
            "default/lockstep-operator",
            None,
        )
        .unwrap();
        for (name, port) in [("CLIENT", 7400), ("PEER", 7401), ("HTTP", 7402)] {
            let listen = environment(&objects, &format!("LOCKSTEP_{name}_LISTEN"));
            assert_eq!(listen, format!("{any}:{port}"));
            listen.parse::<std::net::SocketAddr>().unwrap();
        }
    }
}

#[test]
fn an_overlay_may_not_cover_the_data() {
    let mount = |path: &str| {
        objects(json!({"podTemplate": {"spec": {
            "containers": [{"name": "lockstep", "volumeMounts": [{"name": "scratch", "mountPath": path}]}],
        }}}))
    };
    for path in [
        "/var/lib/lockstep/",
        "/var/lib/lockstep/data",
        "var/lib//lockstep/data/journal",
    ] {
        assert!(
            matches!(mount(path), Err(BuildError::Essential(_))),
            "{path}"
        );
    }
    assert!(mount("/var/lib/lockstep/dumps").is_ok());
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
fn named_clients_do_not_shut_the_operator_out() {
    let shop = json!({"podSelector": {"matchLabels": {"app": "shop"}}});
    let made = objects(json!({"networkPolicy": {"clients": [shop]}})).unwrap();
    let nodes = json!({"podSelector": {"matchLabels": super::selector("demo")}});
    let operator = json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "default"}},
        "podSelector": {"matchLabels": {"app.kubernetes.io/name": "lockstep-operator"}},
    });
    let ports = |port: u16| json!([{"port": port, "protocol": "TCP"}]);
    let expected = json!([
        {"ports": ports(7400), "from": [shop, {"podSelector": {"matchLabels": crate::job::selector("demo")}}, nodes, operator]},
        {"ports": ports(7402), "from": [shop, nodes, operator]},
        {"ports": ports(7401), "from": [nodes]},
    ]);
    assert_eq!(json!(made.network_policy)["spec"]["ingress"], expected);
}

#[test]
fn a_protocol_gets_its_port_only_when_it_is_on() {
    let shop = json!({"podSelector": {"matchLabels": {"app": "shop"}}});
    let ports = |list: &Value, field: &str| -> Vec<u64> {
        let list = list.as_array().unwrap().iter();
        list.map(|one| one.pointer(field).unwrap().as_u64().unwrap())
            .collect()
    };
    for (name, variable, port) in [
        ("sqs", "LOCKSTEP_SQS_LISTEN", 9324),
        ("redis", "LOCKSTEP_REDIS_LISTEN", 6379),
    ] {
        let spec = json!({"protocols": {name: true}, "networkPolicy": {"clients": [shop]}});
        let made = objects(spec.clone()).unwrap();
        assert_eq!(environment(&made, variable), format!("0.0.0.0:{port}"));
        let container = &pod(&made)["spec"]["containers"][0];
        assert_eq!(
            ports(&container["ports"], "/containerPort"),
            [7400, 7401, 7402, port]
        );
        let mut valid = valid(spec);
        let service = json!(super::service::clients(&valid));
        assert_eq!(
            ports(&service["spec"]["ports"], "/port"),
            [7400, port, 7402]
        );
        valid.spec.service.kind = crate::crd::v1alpha1::ServiceKind::LoadBalancer;
        let service = json!(super::service::clients(&valid));
        assert_eq!(ports(&service["spec"]["ports"], "/port"), [7400, port]);
        let rules = &json!(made.network_policy)["spec"]["ingress"];
        assert_eq!(ports(rules, "/ports/0/port"), [7400, 7402, 7401, port]);
        assert_eq!(rules[3]["from"][0], shop);

        valid.is_restoring = true;
        let rules =
            &json!(super::network::policy(&valid, "default/lockstep-operator"))["spec"]["ingress"];
        assert_eq!(ports(rules, "/ports/0/port"), [7400, 7402, 7401]);
    }
    let off = objects(json!({"protocols": {"sqs": false}})).unwrap();
    assert_eq!(pod(&off), pod(&objects(json!({})).unwrap()));
}

#[test]
fn nodes_get_a_token_and_keys_only_if_the_spec_needs_them() {
    let open = pod(&objects(json!({"auth": {"enabled": false}})).unwrap());
    assert_eq!(open["spec"]["automountServiceAccountToken"], false);
    assert!(!open.to_string().contains("LOCKSTEP_AUTH_DIR"));
    let spec = json!({"auth": {"serviceAccountTokens": {"audience": "demo"}}, "encryption": {"secretName": "keys"}});
    let made = objects(spec).unwrap();
    assert_eq!(pod(&made)["spec"]["automountServiceAccountToken"], true);
    assert_eq!(
        environment(&made, "LOCKSTEP_SERVICE_ACCOUNT_AUDIENCE"),
        "demo"
    );
    assert_eq!(
        environment(&made, "LOCKSTEP_ENCRYPTION_KEY_FILE"),
        "/etc/lockstep-encryption/keys"
    );
}

#[test]
fn a_key_is_made_last_and_by_the_user_who_reads_it() {
    let patch = json!({"spec": {"initContainers": [{"name": "chown"}],
        "containers": [{"name": "lockstep", "securityContext": {"runAsUser": 7}}]}});
    let pod = pod(&objects(json!({"podTemplate": patch})).unwrap());
    let (keygen, node) = (
        &pod["spec"]["initContainers"][1],
        &pod["spec"]["containers"][0],
    );
    for field in ["image", "securityContext", "resources"] {
        assert_eq!(keygen[field], node[field], "{field}");
    }
}

#[test]
fn nodes_ask_nobody_while_tls_is_optional() {
    let spec = json!({"tls": {"mode": "Optional"}, "auth": {"serviceAccountTokens": {"audience": "demo"}}});
    let made = objects(spec).unwrap();
    assert_eq!(environment(&made, "LOCKSTEP_TLS_MODE"), "prefer");
    let pod = pod(&made).to_string();
    assert!(!pod.contains("AUTH_DIR") && !pod.contains("AUDIENCE"));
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

#[test]
fn a_pod_that_is_not_ready_can_be_evicted_where_kubernetes_knows_the_field() {
    let policy = |evicts_unhealthy_pods| {
        let served = Served {
            evicts_unhealthy_pods,
            ..Served::default()
        };
        let budget = super::budget::budget(&valid(json!({})), served, 0);
        budget.data["spec"]["unhealthyPodEvictionPolicy"].clone()
    };
    assert_eq!(policy(true), "AlwaysAllow");
    assert_eq!(policy(false), Value::Null);
}

#[test]
fn nodes_are_told_the_claim_with_groups() {
    let oidc = json!({"issuer": "i", "audience": "a", "jwksUrl": "https://i/keys", "groupsClaim": "/realm/roles"});
    let objects = objects(json!({"tls": {}, "auth": {"oidc": oidc}})).unwrap();
    assert_eq!(
        environment(&objects, "LOCKSTEP_OIDC_GROUPS_CLAIM"),
        "/realm/roles"
    );
}

#[test]
fn nodes_trust_the_ca_of_an_identity_provider() {
    let oidc = json!({"issuer": "i", "audience": "a", "jwksUrl": "https://i/keys", "caSecretName": "corporate"});
    let objects = objects(json!({"tls": {}, "auth": {"oidc": oidc}})).unwrap();
    let pod = &pod(&objects)["spec"];
    let mut volumes = pod["volumes"].as_array().unwrap().iter();
    let volume = volumes.find(|it| it["secret"]["secretName"] == "corporate");
    let mut mounts = pod["containers"][0]["volumeMounts"]
        .as_array()
        .unwrap()
        .iter();
    let mount = mounts.find(|it| it["name"] == volume.unwrap()["name"]);
    let file = format!("{}/ca.crt", mount.unwrap()["mountPath"].as_str().unwrap());
    assert_eq!(environment(&objects, "SSL_CERT_FILE"), file);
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

#[test]
fn unready_pods_are_protected_while_a_majority_depends_on_them() {
    let served = Served {
        evicts_unhealthy_pods: true,
        ..Served::default()
    };
    let mut valid = valid(json!({}));
    valid.needs_unready_pods = true;
    let budget = super::budget::budget(&valid, served, 1);
    let expected = json!({"maxUnavailable": 1, "selector": super::label_selector("demo")});
    assert_eq!(budget.data["spec"], expected);
}

/// The pod of an image that supports cluster version 5.
fn fifth_pod(spec: Value) -> Value {
    let mut plan = plan(3);
    plan.release.supports_fifth = true;
    let built = build(&valid(spec), &plan, Served::default(), 1, "keeper", None);
    pod(&built.unwrap())["spec"].take()
}

const PREFERRED: &str = "/affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution";
const REQUIRED: &str = "/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution";

#[test]
fn no_other_setting_lets_pods_crowd() {
    let default = fifth_pod(json!({}));
    let terms = default.pointer(PREFERRED).unwrap();
    let keys = [0, 1].map(|at: usize| terms[at]["podAffinityTerm"]["topologyKey"].clone());
    assert_eq!(
        keys,
        ["kubernetes.io/hostname", "topology.kubernetes.io/zone"]
    );
    assert_eq!(default.pointer(REQUIRED), None);
    for spec in [
        json!({"affinity": {"nodeAffinity": {}}}),
        json!({"topologySpreadConstraints": []}),
        json!({"podTemplate": {"spec": {"affinity": null}}}),
    ] {
        assert_eq!(
            fifth_pod(spec.clone()).pointer(PREFERRED),
            Some(terms),
            "{spec}"
        );
    }
}

#[test]
fn one_field_makes_separation_mandatory() {
    let overlay = json!({"spec": {"affinity": null}});
    let [machines, zones] = ["Machines", "Zones"]
        .map(|separation| fifth_pod(json!({"separation": separation, "podTemplate": overlay})));
    for pod in [&machines, &zones] {
        let required = pod.pointer(REQUIRED).unwrap();
        assert_eq!(required[0]["topologyKey"], "kubernetes.io/hostname");
    }
    assert!(machines["topologySpreadConstraints"][1].is_null());
    let spread = &zones["topologySpreadConstraints"][1];
    assert_eq!(spread["whenUnsatisfiable"], "DoNotSchedule");
    assert_eq!(spread["minDomains"], 3);
}

/// Otherwise an upgrade of the operator would roll every cluster.
#[test]
fn an_earlier_image_keeps_its_scheduling_rules() {
    let default = pod(&objects(json!({})).unwrap());
    assert_eq!(default["spec"].pointer(PREFERRED).unwrap()[1], Value::Null);
    for word in ["lockstep.dev/extra", "lockstep.dev/machine", "MACHINE_FILE"] {
        assert!(!default.to_string().contains(word), "{word}");
        assert!(fifth_pod(json!({})).to_string().contains(word), "{word}");
    }
    let own = pod(&objects(json!({"affinity": {"nodeAffinity": {}}})).unwrap());
    assert_eq!(own["spec"]["affinity"], json!({"nodeAffinity": {}}));
}
