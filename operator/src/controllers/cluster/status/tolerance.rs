//! The condition `FaultTolerant`.
//!
//! Invariant: it stays as it was while a pod is between machines, so a restart makes no event. It is a warning: `Ready`
//! repeats it, and stays true.

use std::collections::BTreeSet;

use super::{Truth, Verdict};
use crate::{
    controllers::cluster::{
        build::PLACEMENT_ANNOTATION,
        observed::{Level, Observed},
        relocation,
        tolerance::{Majorities, majorities, shortfall, sites},
        validate::Valid,
    },
    crd::v1alpha1::{Condition, ConditionKind, SyncClusterStatus},
};

const KIND: ConditionKind = ConditionKind::FaultTolerant;
const SPREAD: &str = "Spread";
const MACHINE: &str = "MachineHoldsMajority";
const ZONE: &str = "ZoneHoldsMajority";
/// Most machines and zones that a message names, so that its remedy fits into an event.
const MAX_NAMED: usize = 5;

pub(super) fn judge(valid: &Valid, observed: &Observed, before: &[Condition]) -> Verdict {
    let Some(found) = majorities(observed) else {
        return as_before(observed, before);
    };
    let Some((level, _)) = found.keys().next() else {
        return verdict(
            SPREAD,
            "no machine or zone holds the majority of a shard".to_owned(),
        );
    };
    let reason = match level {
        Level::Machine => MACHINE,
        Level::Zone => ZONE,
    };
    let stopped: BTreeSet<&u32> = found.values().flatten().collect();
    let message = format!(
        "losing {} would stop shards: {} of {} have their majority there. {}",
        names(&found),
        stopped.len(),
        observed.members.as_ref().map_or(0, |it| it.shards.len()),
        remedy(valid, observed, *level),
    );
    verdict(reason, message)
}

fn verdict(reason: &'static str, message: String) -> Verdict {
    Verdict {
        kind: KIND,
        status: Truth::of(reason == SPREAD),
        reason,
        message,
    }
}

fn as_before(observed: &Observed, before: &[Condition]) -> Verdict {
    let last = before.iter().find(|it| it.kind == KIND);
    let kept = last
        .filter(|_| observed.members.is_some())
        .and_then(|last| {
            let reason = [SPREAD, MACHINE, ZONE]
                .into_iter()
                .find(|it| *it == last.reason)?;
            Some(verdict(reason, last.message.clone()))
        });
    kept.unwrap_or_else(|| Verdict {
        status: Truth::Unknown,
        ..verdict(
            "PlacementUnknown",
            "it is not known where all replicas are".to_owned(),
        )
    })
}

fn names(found: &Majorities<'_>) -> String {
    let named = found.keys().take(MAX_NAMED);
    let mut names: Vec<String> = named
        .map(|(level, name)| format!("{} {name}", level.name()))
        .collect();
    if found.len() > MAX_NAMED {
        names.push(format!("one of {} more", found.len() - MAX_NAMED));
    }
    names.join(" or ")
}

fn remedy(valid: &Valid, observed: &Observed, level: Level) -> String {
    let desired = &valid.desired;
    if desired.replication_factor == 1 {
        return "With spec.replicationFactor 1, a shard has no other replica".to_owned();
    }
    let Some(notes) = &valid.placement else {
        return "The operator moves no node unless spec.state is Running".to_owned();
    };
    let reset = format!(
        "run `kubectl annotate --namespace {} synccluster {} --overwrite {PLACEMENT_ANNOTATION}={{}}`",
        valid.namespace, valid.name
    );
    let is_crowded = sites(observed, desired.nodes)
        .is_some_and(|sites| shortfall(&sites, level, desired.replication_factor) > 0);
    let domains = level.name();
    if notes.is_moving() {
        "The operator is moving a node".to_owned()
    } else if notes.crowded_before.contains(&level)
        || (level == Level::Machine && notes.keeps_replicas)
    {
        format!(
            "It was so before the upgrade, so nothing is moved. To let the operator spread them over three {domains}s, {reset}"
        )
    } else if !is_crowded {
        "The pods allow a better spread, and the nodes move replicas to reach it".to_owned()
    } else if !relocation::is_allowed(valid) {
        format!(
            "The spec keeps the operator from moving nodes. Provide three {domains}s with room, then delete the claim and the pod of one crowded node"
        )
    } else if notes.attempt.is_some() {
        format!(
            "An attempt to move a node did not help: check the resources, volumes and quotas for pods in other {domains}s. To try again now, {reset}"
        )
    } else {
        format!("The operator moves a node once three {domains}s have room for pods")
    }
}

/// Adds the warning to a `Ready` that is true.
pub(super) fn warn(mut ready: Verdict, verdicts: &[Verdict]) -> Verdict {
    let found = verdicts
        .iter()
        .find(|it| it.kind == KIND && it.status == Truth::False);
    if let Some(warning) = found.filter(|_| ready.status == Truth::True) {
        ready.message = format!("{}. Warning: {}", ready.message, warning.message);
    }
    ready
}

/// The condition, if it names other machines, zones or remedies than before. Another number of shards is no news.
#[must_use]
pub fn new_majorities<'a>(
    before: &SyncClusterStatus,
    now: &'a SyncClusterStatus,
) -> Option<&'a Condition> {
    fn gist(condition: &Condition) -> Option<(&str, &str)> {
        let (names, rest) = condition.message.split_once(": ")?;
        Some((names, rest.split_once(". ")?.1))
    }
    let now = now.fault_warning()?;
    (before.fault_warning().map(gist) != Some(gist(now))).then_some(now)
}
