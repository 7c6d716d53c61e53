//! Where the pods run, and which machines would accept another.
//!
//! Invariant: machines are listed only while pods are crowded and a move could begin. What is judged here is only a first
//! guess: the scheduler decides.

use std::collections::BTreeMap;

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{Node, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec, Taint, Toleration},
};
use kube::{Api, Client, ResourceExt as _, api::ListParams, core::PartialObjectMeta};

use crate::{
    controllers::cluster::{
        build::{
            EXTRA_LABEL, MACHINE_ANNOTATION, PLACEMENT_ANNOTATION, VOLUME_ANNOTATION,
            ZONE_ANNOTATION,
        },
        machines::{self, Unzoned, ZONE_LABEL},
        observed::{Level, Notes, Ordinal, Placement, Site},
        tolerance::shortfall,
    },
    crd::v1alpha1::{SyncCluster, SyncClusterSpec},
};

/// `live` is the SyncCluster's metadata as it is now. Also returns the pods that are yet to be told their zones.
pub(super) async fn read(
    client: &Client,
    live: &PartialObjectMeta<SyncCluster>,
    cluster: &SyncCluster,
    set: Option<&StatefulSet>,
    pods: &BTreeMap<Ordinal, &Pod>,
) -> (Placement, Vec<Unzoned>) {
    let spec = &cluster.spec;
    let unzoned = Box::pin(machines::unzoned(client, pods)).await;
    let annotations = live.metadata.annotations.as_ref();
    let notes = annotations.and_then(|all| all.get(PLACEMENT_ANNOTATION));
    let mut placement = Placement {
        notes: notes.and_then(|json| serde_json::from_str(json).ok()),
        ..Placement::default()
    };
    for (ordinal, pod) in pods {
        if pod.labels().contains_key(EXTRA_LABEL) {
            placement.extra.insert(*ordinal);
        }
        if let Some(told) = pod.annotations().get(VOLUME_ANNOTATION) {
            placement.told_volumes.insert(*ordinal, told.clone());
        }
        let Some(machine) = pod.spec.as_ref().and_then(|spec| spec.node_name.clone()) else {
            continue;
        };
        if pod.annotations().get(MACHINE_ANNOTATION) == Some(&machine) {
            placement.told.insert(*ordinal);
        }
        let fresh = unzoned.iter().find(|it| it.ordinal == *ordinal);
        let noted = pod.annotations().get(ZONE_ANNOTATION);
        let zone = fresh
            .map(|it| &it.zone)
            .or(noted)
            .cloned()
            .unwrap_or_default();
        placement.sites.insert(*ordinal, Site { machine, zone });
    }
    let is_calm =
        pods.len() == spec.nodes as usize && pods.values().all(|pod| machines::is_ready(pod));
    let template = set.and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
    if let Some(template) = template.filter(|_| is_calm && may_move(&placement, spec)) {
        placement.room = Box::pin(room(client, template)).await;
    }
    (placement, unzoned)
}

fn may_move(placement: &Placement, spec: &SyncClusterSpec) -> bool {
    let sites: Vec<&Site> = placement.sites.values().collect();
    let factor = spec.replication_factor;
    let is_wanted = |notes: &Notes| {
        let mut levels = Level::ALL.into_iter();
        !notes.is_moving()
            && levels
                .any(|it| !notes.crowded_before.contains(&it) && shortfall(&sites, it, factor) > 0)
    };
    factor > 1 && placement.notes.as_ref().is_some_and(is_wanted)
}

async fn room(client: &Client, pod: &PodSpec) -> Vec<Site> {
    let nodes: Api<Node> = Api::all(client.clone());
    // From the API server's cache: there may be thousands.
    let cached = ListParams::default().match_any();
    let nodes = match nodes.list(&cached).await {
        Ok(nodes) => nodes.items,
        Err(error) => {
            tracing::warn!(%error, "cannot list the machines, so no node is moved");
            return Vec::new();
        }
    };
    let accepting = nodes.iter().filter(|node| accepts(node, pod));
    accepting
        .map(|node| Site {
            machine: node.name_any(),
            zone: node.labels().get(ZONE_LABEL).cloned().unwrap_or_default(),
        })
        .collect()
}

/// True if a machine is there, is not cordoned, and fits the pod's tolerations, selector and node affinity.
fn accepts(node: &Node, pod: &PodSpec) -> bool {
    let spec = node.spec.as_ref();
    let taints = spec
        .and_then(|spec| spec.taints.as_deref())
        .unwrap_or_default();
    let tolerations = pod.tolerations.as_deref().unwrap_or_default();
    let is_tolerated = |taint: &Taint| {
        taint.effect == "PreferNoSchedule" || tolerations.iter().any(|it| tolerates(it, taint))
    };
    let mut selector = pod.node_selector.iter().flatten();
    let affinity = pod
        .affinity
        .as_ref()
        .and_then(|it| it.node_affinity.as_ref());
    let required = affinity.and_then(|it| {
        it.required_during_scheduling_ignored_during_execution
            .as_ref()
    });
    !machines::is_away(node)
        && spec.is_none_or(|spec| spec.unschedulable != Some(true))
        && taints.iter().all(is_tolerated)
        && selector.all(|(key, value)| node.labels().get(key) == Some(value))
        && required.is_none_or(|it| it.node_selector_terms.iter().any(|term| fits(node, term)))
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let covers =
        |given: Option<&str>, actual: &str| given.is_none_or(|it| it.is_empty() || it == actual);
    let value = toleration.value.as_deref().unwrap_or_default();
    covers(toleration.key.as_deref(), &taint.key)
        && covers(toleration.effect.as_deref(), &taint.effect)
        && (toleration.operator.as_deref() == Some("Exists")
            || value == taint.value.as_deref().unwrap_or_default())
}

fn fits(node: &Node, term: &NodeSelectorTerm) -> bool {
    let mut labels = term.match_expressions.iter().flatten();
    // The only field that a term may name is the name.
    let mut fields = term.match_fields.iter().flatten();
    labels.all(|it| meets(node.labels().get(&it.key), it))
        && fields.all(|it| meets(node.metadata.name.as_ref(), it))
}

fn meets(value: Option<&String>, requirement: &NodeSelectorRequirement) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let is_listed = value.is_some_and(|value| values.contains(value));
    match requirement.operator.as_str() {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "DoesNotExist" => value.is_none(),
        // Comparisons are left to the scheduler.
        _ => value.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::accepts;

    #[test]
    fn a_machine_has_room_only_if_the_pod_may_run_there() {
        let pool = |operator: &str| {
            let term = json!({"matchExpressions": [{"key": "pool", "operator": operator, "values": ["db"]}]});
            let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
            json!({"affinity": {"nodeAffinity": required}})
        };
        let tainted = json!({"taints": [{"key": "db", "value": "only", "effect": "NoSchedule"}]});
        let toleration = |value: &str| json!({"tolerations": [{"key": "db", "value": value}]});
        let cases: [(Value, Value, bool); 9] = [
            (json!({}), json!({}), true),
            (json!({"unschedulable": true}), json!({}), false),
            (tainted.clone(), json!({}), false),
            (tainted.clone(), toleration("only"), true),
            (tainted, toleration("other"), false),
            (json!({}), json!({"nodeSelector": {"pool": "db"}}), true),
            (json!({}), json!({"nodeSelector": {"pool": "web"}}), false),
            (json!({}), pool("In"), true),
            (json!({}), pool("NotIn"), false),
        ];
        for (machine, mut pod, expected) in cases {
            pod["containers"] = json!([]);
            let case = format!("{machine} {pod}");
            let node =
                json!({"metadata": {"name": "m", "labels": {"pool": "db"}}, "spec": machine});
            let node = serde_json::from_value(node).unwrap();
            let pod = serde_json::from_value(pod).unwrap();
            assert_eq!(accepts(&node, &pod), expected, "{case}");
        }
    }
}
