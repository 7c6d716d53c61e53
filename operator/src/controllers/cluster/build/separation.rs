//! The scheduling rules that keep a cluster's pods apart.
//!
//! Invariant: they are added to a user's rules, after the overlay, so no other setting removes them.

use k8s_openapi::{
    api::core::v1::{
        NodeSelectorRequirement, NodeSelectorTerm, PodAffinityTerm, PodAntiAffinity, PodSpec,
        PreferredSchedulingTerm, TopologySpreadConstraint, WeightedPodAffinityTerm,
    },
    apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement},
};

use super::{EXTRA_LABEL, Valid, label_selector};
use crate::crd::v1alpha1::Separation;

const MACHINE: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";
const MANDATORY: &str = "DoNotSchedule";
/// With fewer zones, one of them holds a majority.
const MIN_ZONES: i32 = 3;
/// The highest weight that Kubernetes accepts for a preference.
const MAX_WEIGHT: i32 = 100;
/// The weight that every machine gets for each unit of a user's node preferences. These then span a quarter of the
/// scheduler's range, and a machine without a pod beats a preferred one with a pod even while a third machine has two.
const BASELINE: i32 = 3;

/// The spread constraints before the overlay.
pub(super) fn constraints(valid: &Valid) -> Vec<TopologySpreadConstraint> {
    let given = valid.spec.topology_spread_constraints.clone();
    given.unwrap_or_else(|| vec![over_zones("ScheduleAnyway", valid)])
}

/// Adds the rules that no setting may remove.
pub(super) fn enforce(pod: &mut PodSpec, valid: &Valid) {
    // Zones are preferred by anti-affinity too. Added to a user's constraints, ours would make the scheduler ignore them
    // on machines without a zone.
    let preferred = &mut anti_affinity(pod).preferred_during_scheduling_ignored_during_execution;
    let terms = [MACHINE, ZONE].map(|key| preference(key, valid));
    preferred.get_or_insert_default().extend(terms);
    if valid.spec.separation != Separation::Zones {
        weaken_node_preferences(pod);
    }
    if valid.spec.separation != Separation::Preferred {
        let required = &mut anti_affinity(pod).required_during_scheduling_ignored_during_execution;
        required
            .get_or_insert_default()
            .push(term(MACHINE, label_selector(&valid.name)));
    }
    if valid.spec.separation == Separation::Zones {
        let constraints = pod.topology_spread_constraints.get_or_insert_default();
        // Kubernetes refuses two of a kind.
        let is_replaced = |it: &TopologySpreadConstraint| {
            it.topology_key == ZONE && it.when_unsatisfiable == MANDATORY
        };
        let replaced = constraints.iter().find(|it| is_replaced(it));
        let chosen = replaced.and_then(|it| it.node_taints_policy.clone());
        constraints.retain(|it| !is_replaced(it));
        constraints.push(TopologySpreadConstraint {
            min_domains: Some(MIN_ZONES),
            // `Honor` is no default: it hides the pods on cordoned machines, which can block the drain of a whole pool.
            node_taints_policy: chosen,
            ..over_zones(MANDATORY, valid)
        });
    }
}

/// Makes a preferred node affinity count for less than keeping pods apart.
///
/// The scheduler scales each machine's sum of weights by the highest sum, so even a weight of 1 ties with the
/// anti-affinity. Terms that every machine matches narrow that gap, and keep the user's order. A spread constraint on
/// machines would not do: beside the one on zones it is ignored on machines without a zone, and in its place it lets the
/// preference crowd a zone.
///
/// Each added term is lighter than the user's heaviest, because Karpenter buys machines by the heaviest term alone.
fn weaken_node_preferences(pod: &mut PodSpec) {
    let affinity = pod.affinity.as_mut();
    let nodes = affinity.and_then(|it| it.node_affinity.as_mut());
    let Some(terms) = nodes.and_then(|it| {
        it.preferred_during_scheduling_ignored_during_execution
            .as_mut()
    }) else {
        return;
    };
    let every_machine = NodeSelectorTerm {
        match_expressions: Some(vec![NodeSelectorRequirement {
            key: MACHINE.to_owned(),
            operator: "Exists".to_owned(),
            values: None,
        }]),
        match_fields: None,
    };
    // No weight is below 1. Doubling all of them changes no score.
    if terms.iter().all(|it| it.weight == 1) {
        for term in terms.iter_mut() {
            term.weight = 2;
        }
    }
    let weights = terms.iter().map(|it| it.weight.clamp(0, MAX_WEIGHT));
    let lighter = weights.clone().fold(2, i32::max) - 1;
    let mut missing = weights.sum::<i32>().saturating_mul(BASELINE);
    while missing > 0 {
        terms.push(PreferredSchedulingTerm {
            preference: every_machine.clone(),
            weight: missing.min(lighter),
        });
        missing -= lighter;
    }
}

fn anti_affinity(pod: &mut PodSpec) -> &mut PodAntiAffinity {
    let affinity = pod.affinity.get_or_insert_default();
    affinity.pod_anti_affinity.get_or_insert_default()
}

fn term(key: &str, pods: LabelSelector) -> PodAffinityTerm {
    PodAffinityTerm {
        label_selector: Some(pods),
        topology_key: key.to_owned(),
        ..PodAffinityTerm::default()
    }
}

fn preference(key: &str, valid: &Valid) -> WeightedPodAffinityTerm {
    WeightedPodAffinityTerm {
        weight: MAX_WEIGHT,
        pod_affinity_term: term(key, staying(valid)),
    }
}

fn over_zones(when_unsatisfiable: &str, valid: &Valid) -> TopologySpreadConstraint {
    TopologySpreadConstraint {
        max_skew: 1,
        topology_key: ZONE.to_owned(),
        when_unsatisfiable: when_unsatisfiable.to_owned(),
        label_selector: Some(staying(valid)),
        ..TopologySpreadConstraint::default()
    }
}

/// The cluster's pods without the extra one. If that counted, all machines would tie for a pod that gets a new volume.
fn staying(valid: &Valid) -> LabelSelector {
    let not_extra = LabelSelectorRequirement {
        key: EXTRA_LABEL.to_owned(),
        operator: "DoesNotExist".to_owned(),
        values: None,
    };
    LabelSelector {
        match_expressions: Some(vec![not_extra]),
        ..label_selector(&valid.name)
    }
}
