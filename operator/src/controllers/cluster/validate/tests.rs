//! Mistakes in specs are reported with their field.

use std::time::Duration;

use super::{Founded, FoundedStorage, Problem, bytes, duration, quantity, validate};
use crate::crd::v1alpha1::SyncCluster;

fn cluster(spec: serde_json::Value) -> SyncCluster {
    serde_json::from_value(serde_json::json!({
        "apiVersion": "lockstep.dev/v1alpha1", "kind": "SyncCluster",
        "metadata": {"name": "demo", "namespace": "default", "uid": "1"}, "spec": spec,
    }))
    .unwrap()
}

fn fields(spec: serde_json::Value, founded: Option<&Founded>) -> Vec<&'static str> {
    let problems = validate(&cluster(spec), founded, "image")
        .err()
        .unwrap_or_default();
    problems
        .into_iter()
        .map(|Problem { field, .. }| field)
        .collect()
}

#[test]
fn each_bad_field_is_named() {
    let none: [&str; 0] = [];
    assert_eq!(fields(serde_json::json!({}), None), none);
    let bad = serde_json::json!({
        "nodes": 2, "shards": 0, "image": "a b", "replaceLostNodesAfter": "soon",
        "storage": {"size": "much"}, "raft": {"heartbeatMs": 1000, "electionTimeoutMs": 1500},
        "log": {"filter": ""},
    });
    let expected = [
        "spec.shards",
        "spec.nodes",
        "spec.raft.heartbeatMs",
        "spec.log.filter",
        "spec.storage.size",
        "spec.replaceLostNodesAfter",
        "spec.image",
    ];
    assert_eq!(fields(bad, None), expected);
    assert_eq!(
        fields(serde_json::json!({"replicationFactor": 2}), None),
        ["spec.replicationFactor"]
    );
}

#[test]
fn a_resource_that_is_no_quantity_is_named() {
    let good = serde_json::json!({"cpu": "0.5", "memory": "1.1Gi", "example.com/disks": 0});
    let of = |requests, limits| {
        let resources = serde_json::json!({"requests": requests, "limits": limits});
        fields(serde_json::json!({"resources": resources}), None)
    };
    assert!(of(&good, &good).is_empty());
    let (negative, typo) = (
        serde_json::json!({"cpu": -1}),
        serde_json::json!({"memory": "1GB"}),
    );
    assert_eq!(
        of(&negative, &typo),
        ["spec.resources.requests", "spec.resources.limits"]
    );
}

#[test]
fn what_is_for_ever_cannot_change() {
    let founded = Founded {
        shards: Some(8),
        lock_shards: None,
        replication_factor: Some(3),
        storage: Some(FoundedStorage {
            class: None,
            requested_class: None,
            size: "10Gi".to_owned(),
            least_bytes: 10 << 30,
            is_annotated: true,
        }),
        tls: Some(super::Progress::stopped(super::Stage::Plain)),
        encrypts: Some(false),
    };
    let none: [&str; 0] = [];
    assert_eq!(
        fields(
            serde_json::json!({"storage": {"size": "11Gi"}}),
            Some(&founded)
        ),
        none
    );
    let bad = serde_json::json!({
        "shards": 16, "replicationFactor": 1, "storage": {"size": "9Gi", "storageClassName": "fast"},
    });
    let expected = ["spec.shards", "spec.replicationFactor", "spec.storage.size"];
    assert_eq!(fields(bad, Some(&founded)), expected);
    for (was, now, is_valid) in [
        (Some(2), Some(2), true),
        (Some(2), Some(3), false),
        (Some(2), None, false),
        (None, Some(1), false),
        (Some(9), Some(9), false),
    ] {
        let founded = Founded {
            lock_shards: was,
            ..founded.clone()
        };
        let refused = fields(serde_json::json!({"lockShards": now}), Some(&founded));
        let expected: &[&str] = if is_valid { &[] } else { &["spec.lockShards"] };
        assert_eq!(refused, expected, "{was:?} to {now:?}");
    }
}

#[test]
fn a_storage_class_needs_a_name_that_kubernetes_accepts() {
    for class in ["", "Fast", "fast ssd", "fast-", "a..b"] {
        let bad = serde_json::json!({"storage": {"storageClassName": class}});
        assert_eq!(fields(bad, None), ["spec.storage.storageClassName"]);
    }
}

#[test]
fn hosts_have_no_ports() {
    let bad = serde_json::json!({"tls": {"hosts": ["a.example", "a.example:7400"]}});
    assert_eq!(fields(bad, None), ["spec.tls.hosts"]);
}

#[test]
fn a_name_that_cannot_name_services_is_refused() {
    for name in ["1st", "a.b", "Upper", "ends-", &"x".repeat(51)] {
        let mut cluster = cluster(serde_json::json!({}));
        cluster.metadata.name = Some(name.to_owned());
        let problems = validate(&cluster, None, "image").unwrap_err();
        assert_eq!(
            problems.first().map(|problem| problem.field),
            Some("metadata.name"),
            "{name}"
        );
    }
}

#[test]
fn amounts() {
    for (text, expected) in [
        ("10Gi", Some(10 << 30)),
        ("1.5Gi", Some(3 << 29)),
        ("7", Some(7)),
        ("2M", Some(2_000_000)),
        ("0.1k", Some(100)),
        ("", None),
        ("Gi", None),
        ("1.Gi", Some(1 << 30)),
        ("1181116006400m", Some(1_181_116_007)),
        ("12e6", Some(12_000_000)),
        ("15E-1", Some(2)),
        ("+.5Ki", Some(512)),
        ("2E", Some(2_000_000_000_000_000_000)),
        ("7Ei", Some(7 << 60)),
        ("8Ei", None),
        ("1.2.3", None),
        ("1gi", None),
        ("-1", None),
        ("99999999999P", None),
    ] {
        assert_eq!(bytes(text), expected, "{text}");
    }
    for (text, expected) in [
        ("0", Some(0)),
        ("30s", Some(30)),
        ("1h30m", Some(5_400)),
        ("", None),
        ("5", None),
        ("5d", None),
    ] {
        assert_eq!(duration(text), expected.map(Duration::from_secs), "{text}");
    }
}

/// A node that is told any of these would not start, or not last.
#[test]
fn bad_settings_of_queues_and_the_cache_are_named() {
    let bad = serde_json::json!({
        "queue": {"partitions": 0, "maxDeliveries": 1001, "visibilityTimeout": "13h", "maxMessageSize": "2Mi"},
        "cache": {"capacity": "1023Ki"},
    });
    let expected = [
        "spec.queue.partitions",
        "spec.queue.maxDeliveries",
        "spec.queue.visibilityTimeout",
        "spec.queue.maxMessageSize",
        "spec.cache.capacity",
    ];
    assert_eq!(fields(bad, None), expected);
    let bad = serde_json::json!({"cache": {"capacity": "1Gi"}, "resources": {"limits": {"memory": "1Gi"}}});
    assert_eq!(fields(bad, None), ["spec.cache.capacity"]);
}

#[test]
fn settings_of_a_service_need_their_type() {
    for bad in [
        serde_json::json!({"service": {"externalTrafficPolicy": "Local"}}),
        serde_json::json!({"service": {"type": "NodePort", "loadBalancerClass": "a"}}),
        serde_json::json!({"service": {"loadBalancerSourceRanges": ["10.0.0.0/8"]}}),
    ] {
        assert_eq!(fields(bad, None), ["spec.service.type"]);
    }
}

#[test]
fn options_that_cannot_work_are_refused() {
    use serde_json::json;
    let plain = Founded {
        shards: None,
        lock_shards: None,
        replication_factor: None,
        storage: None,
        tls: Some(super::Progress::stopped(super::Stage::Plain)),
        encrypts: Some(false),
    };
    for (spec, field) in [
        (json!({"auth": {}}), "spec.auth"),
        (
            json!({"tls": {"mode": "Optional"}, "auth": {"enabled": true}}),
            "spec.auth",
        ),
        (
            json!({"tls": {"caSecretName": "a", "issuerRef": {"name": "b"}}}),
            "spec.tls",
        ),
        (
            json!({"auth": {"enabled": false, "serviceAccountTokens": {"audience": "a"}}}),
            "spec.auth.enabled",
        ),
        (
            json!({"encryption": {"secretName": "a"}}),
            "spec.encryption",
        ),
        (
            json!({"storage": {"autogrow": {"limit": "1Gi"}}}),
            "spec.storage.autogrow.limit",
        ),
        (
            json!({"service": {"nodeDomain": "a b"}}),
            "spec.service.nodeDomain",
        ),
        (
            json!({"bootstrap": {"recovery": {}}}),
            "spec.bootstrap.recovery",
        ),
        (
            json!({"bootstrap": {"recovery": {"latest": {"store": {}}}}}),
            "spec.bootstrap.recovery.latest.store",
        ),
        (
            json!({"inheritedLabels": {"lockstep.dev/closed": "a"}}),
            "spec.inheritedLabels",
        ),
        (json!({"rollout": {"delay": "soon"}}), "spec.rollout.delay"),
    ] {
        assert_eq!(fields(spec, Some(&plain)), [field]);
    }
}

proptest::proptest! {
    /// Kubernetes rounds a quantity up to thousandths, and gives it back in them.
    #[test]
    fn a_size_that_the_crd_admits_reads_the_same_when_it_comes_back(
        size in r"[0-9]{1,22}(\.[0-9]{1,12})?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?",
        thousandths in 1..1_000_u64,
    ) {
        let problems = fields(serde_json::json!({"storage": {"size": size}}), None);
        match bytes(&size).filter(|bytes| *bytes > 0) {
            None => assert_eq!(problems, ["spec.storage.size"]),
            Some(wanted) => {
                assert_eq!(problems, [""; 0]);
                assert_eq!(bytes(&quantity(wanted)), Some(wanted));
                assert_eq!(bytes(&format!("{}{thousandths:03}m", wanted - 1)), Some(wanted));
            }
        }
    }

    #[test]
    fn a_duration_that_the_crd_admits_is_read(text in r"([0-9]{1,6}(s|m|h)){1,8}") {
        assert!(duration(&text).is_some());
    }
}

#[test]
fn a_quota_names_one_namespace_and_a_size() {
    let problems = |quotas: &[(&str, &str)]| {
        let quota = |(tenant, memory): &(&str, &str)| serde_json::json!({"tenant": tenant, "memory": memory});
        let quotas: Vec<_> = quotas.iter().map(quota).collect();
        fields(serde_json::json!({"quotas": quotas}), None)
    };
    assert!(problems(&[("shop", "1Mi"), ("search", "2G")]).is_empty());
    assert_eq!(
        problems(&[("shop", "1Mi"), ("shop", "2Mi")]),
        ["spec.quotas"]
    );
    for bad in [
        ("shop.", "1Mi"),
        ("", "1Mi"),
        ("shop", "256"),
        ("shop", "much"),
    ] {
        assert_eq!(problems(&[bad]), ["spec.quotas"], "{bad:?}");
    }
}
