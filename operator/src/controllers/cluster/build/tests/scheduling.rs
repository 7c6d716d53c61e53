//! Where pods may run, and when they may be evicted.

use serde_json::{Value, json};

use super::{objects, plan, pod, valid};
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

/// The pod of an image that supports cluster version 5.
fn fifth_pod(spec: Value) -> Value {
    let mut plan = plan(3);
    plan.release.supports_fifth = true;
    let built = build::build(&valid(spec), &plan, Served::default(), 1, "keeper", None);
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

#[test]
fn a_preference_for_machines_counts_for_a_quarter() {
    const TERMS: &str = "/affinity/nodeAffinity/preferredDuringSchedulingIgnoredDuringExecution";
    let term = |key: &str, weight: i32| json!({"weight": weight, "preference": {"matchExpressions": [{"key": key, "operator": "Exists"}]}});
    for (weight, added) in [(1, vec![3]), (50, vec![100, 50]), (100, vec![100; 3])] {
        let given = json!([term("pool", weight)]);
        let affinity = json!({"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": given}}});
        let mut expected = vec![term("pool", weight)];
        expected.extend(
            added
                .into_iter()
                .map(|it| term("kubernetes.io/hostname", it)),
        );
        for spec in [affinity.clone(), json!({"podTemplate": {"spec": affinity}})] {
            assert_eq!(
                fifth_pod(spec.clone()).pointer(TERMS),
                Some(&json!(expected))
            );
            let earlier = pod(&objects(spec).unwrap());
            assert_eq!(earlier["spec"].pointer(TERMS), Some(&given));
        }
    }
    assert_eq!(fifth_pod(json!({})).pointer("/affinity/nodeAffinity"), None);
}
