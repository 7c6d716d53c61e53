//! Where pods may run, and when they may be evicted.

use serde_json::{Value, json};

use super::{objects, pod, valid};
use crate::controllers::cluster::build::{self, Served};

#[test]
fn a_pod_that_is_not_ready_can_be_evicted_where_kubernetes_knows_the_field() {
    let policy = |evicts_unhealthy_pods| {
        let served = Served {
            evicts_unhealthy_pods,
            ..Served::default()
        };
        let budget = build::budget::budget(&valid(json!({})), served, 0);
        budget.data["spec"]["unhealthyPodEvictionPolicy"].clone()
    };
    assert_eq!(policy(true), "AlwaysAllow");
    assert_eq!(policy(false), Value::Null);
}

#[test]
fn unready_pods_are_protected_while_a_majority_depends_on_them() {
    let served = Served {
        evicts_unhealthy_pods: true,
        ..Served::default()
    };
    let mut valid = valid(json!({}));
    valid.needs_unready_pods = true;
    let budget = build::budget::budget(&valid, served, 1);
    let expected = json!({"maxUnavailable": 1, "selector": build::label_selector("demo")});
    assert_eq!(budget.data["spec"], expected);
}

fn pod_spec(spec: Value) -> Value {
    pod(&objects(spec).unwrap())["spec"].take()
}

const PREFERRED: &str = "/affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution";
const REQUIRED: &str = "/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution";

#[test]
fn no_other_setting_lets_pods_crowd() {
    let default = pod_spec(json!({}));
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
            pod_spec(spec.clone()).pointer(PREFERRED),
            Some(terms),
            "{spec}"
        );
    }
}

#[test]
fn one_field_makes_separation_mandatory() {
    let overlay = json!({"spec": {"affinity": null}});
    let [machines, zones] = ["Machines", "Zones"]
        .map(|separation| pod_spec(json!({"separation": separation, "podTemplate": overlay})));
    for pod in [&machines, &zones] {
        let required = pod.pointer(REQUIRED).unwrap();
        assert_eq!(required[0]["topologyKey"], "kubernetes.io/hostname");
    }
    assert!(machines["topologySpreadConstraints"][1].is_null());
    let spread = &zones["topologySpreadConstraints"][1];
    assert_eq!(spread["whenUnsatisfiable"], "DoNotSchedule");
    assert_eq!(spread["minDomains"], 3);
}

#[test]
fn the_rule_for_zones_keeps_the_users_policy_for_taints() {
    let policy = |given: Value| {
        let served = Served::default();
        let valid = valid(json!({"separation": "Zones", "topologySpreadConstraints": given}));
        let pod = json!(build::pod::template(&valid, None, served).unwrap());
        let constraints = pod["spec"]["topologySpreadConstraints"].as_array().unwrap();
        assert_eq!(constraints.len(), 1);
        constraints[0]["nodeTaintsPolicy"].clone()
    };
    assert_eq!(policy(json!([])), Value::Null);
    let own = json!([{
        "maxSkew": 2, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule",
        "nodeTaintsPolicy": "Honor",
    }]);
    assert_eq!(policy(own), "Honor");
}

#[test]
fn a_preference_for_machines_counts_for_a_quarter_and_stays_the_heaviest() {
    const TERMS: &str = "/affinity/nodeAffinity/preferredDuringSchedulingIgnoredDuringExecution";
    let term = |key: &str, weight: i32| json!({"weight": weight, "preference": {"matchExpressions": [{"key": key, "operator": "Exists"}]}});
    for (weight, kept, added) in [
        (1, 2, vec![1; 6]),
        (50, 50, vec![49, 49, 49, 3]),
        (100, 100, vec![99, 99, 99, 3]),
    ] {
        let given = json!([term("pool", weight)]);
        let affinity = json!({"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": given}}});
        let mut expected = vec![term("pool", kept)];
        expected.extend(
            added
                .into_iter()
                .map(|it| term("kubernetes.io/hostname", it)),
        );
        for spec in [affinity.clone(), json!({"podTemplate": {"spec": affinity}})] {
            assert_eq!(pod_spec(spec).pointer(TERMS), Some(&json!(expected)));
        }
    }
    assert_eq!(pod_spec(json!({})).pointer("/affinity/nodeAffinity"), None);
}
