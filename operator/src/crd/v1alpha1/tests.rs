//! The manifests in `crds/` match the types, and every documented object is valid.

use std::{fs, path::PathBuf};

use kube::CustomResourceExt as _;
use lockstep_tidy::Tag;
use serde_json::Value;

use super::{
    Services, SyncBackup, SyncBackupSchedule, SyncCache, SyncCluster, SyncClusterSpec, SyncQueue,
    SyncSchedule, SyncTopic, SyncUser,
};
use crate::{
    controllers::{cluster::validate, external::External as _},
    crd::{all, chart_template, manifest, reference},
};

fn root() -> PathBuf {
    PathBuf::from("..")
}

#[test]
fn the_manifests_and_the_chart_are_generated_from_the_types() {
    for crd in all() {
        let plural = &crd.spec.names.plural;
        for (made, place) in [
            (manifest(&crd), format!("crds/lockstep.dev_{plural}.yaml")),
            (
                chart_template(&crd),
                format!("charts/lockstep-crds/templates/{plural}.yaml"),
            ),
        ] {
            let kept = fs::read_to_string(root().join(&place)).unwrap_or_default();
            assert!(kept == made.unwrap(), "{place} differs: make gen-crds");
        }
    }
}

#[test]
fn the_reference_page_is_generated_from_the_types() {
    let kept = fs::read_to_string(root().join("docs/reference/crds.md")).unwrap_or_default();
    assert!(kept == reference(&all()), "crds.md differs: make gen-crds");
    assert!(
        kept.contains(
            "| `spec.permissions[].verbs` | list of `read` / `publish` / `consume` / `redrive` / `use` / `admin`, required |"
        )
    );
}

#[test]
fn every_sample_is_valid() {
    let folder = fs::read_dir(root().join("examples/kubernetes")).unwrap();
    let mut found = 0;
    for entry in folder {
        let path = entry.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        assert_valid(&path.display().to_string(), &text);
        found += 1;
    }
    assert!(found >= 5, "only {found} samples");
}

#[test]
fn every_documented_object_is_valid() {
    let examples = lockstep_tidy::examples(&root()).unwrap();
    let mut found = 0;
    for example in examples {
        if example.language == "yaml" && example.tag == Some(Tag::Check) {
            assert_valid(
                &format!("{}:{}", example.document, example.line),
                &example.text,
            );
            found += 1;
        }
    }
    assert!(found > 0, "no examples were found");
}

#[track_caller]
fn assert_valid(place: &str, manifest: &str) {
    for object in manifest.split("\n---\n") {
        let given: Value = serde_saphyr::from_str(object).unwrap();
        let (crd, problems) = match given["kind"].as_str() {
            Some("SyncCluster") => {
                let cluster: SyncCluster = serde_saphyr::from_str(object).unwrap();
                let valid = validate::validate(&cluster, None, "default:image");
                (SyncCluster::crd(), valid.err())
            }
            Some("SyncQueue") => {
                let queue: SyncQueue = serde_saphyr::from_str(object).unwrap();
                let defined = queue.define(&Services::default(), None);
                (SyncQueue::crd(), defined.err())
            }
            Some("SyncTopic") => {
                let topic: SyncTopic = serde_saphyr::from_str(object).unwrap();
                let defined = topic.define(&Services::default(), None);
                (SyncTopic::crd(), defined.err())
            }
            Some("SyncSchedule") => {
                let schedule: SyncSchedule = serde_saphyr::from_str(object).unwrap();
                let defined = schedule.define(&Services::default(), None);
                (SyncSchedule::crd(), defined.err())
            }
            Some("SyncCache") => {
                let cache: SyncCache = serde_saphyr::from_str(object).unwrap();
                let defined = cache.define(&Services::default(), None);
                (SyncCache::crd(), defined.err())
            }
            Some("SyncUser") => {
                let user: SyncUser = serde_json::from_value(given.clone()).unwrap();
                let defined = user.define(&Services::default(), None);
                (SyncUser::crd(), defined.err())
            }
            Some("SyncBackup") => {
                let backup: SyncBackup = serde_json::from_value(given.clone()).unwrap();
                assert_eq!(backup.spec.store.problem(), None, "{place}");
                (SyncBackup::crd(), None)
            }
            Some("SyncRestore") => {
                let restore: super::SyncRestore = serde_json::from_value(given.clone()).unwrap();
                assert_eq!(restore.spec.problem(), None, "{place}");
                (super::SyncRestore::crd(), None)
            }
            Some("SyncBackupSchedule") => {
                let schedule = serde_json::from_value(given.clone()).unwrap();
                let now = k8s_openapi::jiff::Timestamp::now();
                let plan = crate::controllers::schedule::plan::plan(&schedule, &[], now);
                (
                    SyncBackupSchedule::crd(),
                    plan.err().map(|problem| vec![problem]),
                )
            }
            Some(
                "ConfigMap"
                | "Job"
                | "Namespace"
                | "NetworkPolicy"
                | "PersistentVolumeClaim"
                | "Pod",
            ) => continue,
            other => panic!("{place}: {other:?}"),
        };
        assert_eq!(problems, None, "{place}");
        assert_known(place, &given, &serde_json::to_value(crd).unwrap());
    }
}

/// The API server drops fields that the schema does not have, and the types pass over them.
#[track_caller]
fn assert_known(place: &str, given: &Value, crd: &Value) {
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let mut unknown = Vec::new();
    find_unknown(
        &given["spec"],
        &schema["properties"]["spec"],
        "spec",
        &mut unknown,
    );
    assert!(unknown.is_empty(), "{place}: no such fields: {unknown:?}");
}

fn find_unknown(given: &Value, schema: &Value, path: &str, unknown: &mut Vec<String>) {
    for item in given.as_array().into_iter().flatten() {
        find_unknown(item, &schema["items"], path, unknown);
    }
    // Where there are no properties any are allowed, as in a map of labels.
    let (Some(fields), Some(known)) = (given.as_object(), schema["properties"].as_object()) else {
        return;
    };
    for (name, value) in fields {
        let path = format!("{path}.{name}");
        match known.get(name) {
            Some(schema) => find_unknown(value, schema, &path, unknown),
            None => unknown.push(path),
        }
    }
}

#[test]
fn an_empty_spec_is_a_cluster_of_three() {
    let spec: SyncClusterSpec = serde_json::from_str("{}").unwrap();
    assert_eq!(
        (spec.nodes, spec.replication_factor, spec.shards),
        (3, 3, 8)
    );
}

/// `kubectl explain` has something to say about every field of ours.
#[test]
fn every_field_is_described() {
    for crd in all() {
        let crd = serde_json::to_value(crd).unwrap();
        let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let mut bare = Vec::new();
        walk(schema, "", &mut bare);
        assert!(bare.is_empty(), "no description: {bare:?}");
    }
}

fn walk(schema: &Value, path: &str, bare: &mut Vec<String>) {
    let Some(fields) = schema["properties"].as_object() else {
        return;
    };
    for (name, field) in fields {
        let path = format!("{path}.{name}");
        if field["description"].as_str().is_none_or(str::is_empty) {
            bare.push(path.clone());
        }
        walk(field, &path, bare);
        walk(&field["items"], &path, bare);
    }
}
