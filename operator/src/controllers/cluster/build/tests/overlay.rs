//! What `spec.podTemplate` may change, and what it may not.

use serde_json::json;

use super::{environment, objects, pod};
use crate::controllers::cluster::build::BuildError;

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
