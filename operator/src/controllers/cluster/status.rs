//! The status for people and programs.
//!
//! Invariants: it is a function of what was observed and decided. Every condition is always
//! present, describes one generation, and keeps its `lastTransitionTime` while its status stays.
//! `Available` is about serving, `Progressing` about reaching the spec.

mod commands;
mod conditions;
mod health;
mod ready;
mod tolerance;
mod versions;

use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use self::conditions::judge;
pub use self::{health::new_problems, tolerance::new_majorities};
use super::{
    apply::ApplyError,
    build::{endpoint, selector},
    observed::{Lifecycle, Members, Observed, PodPhase},
    plan::{Plan, Step},
    validate::Valid,
};
use crate::crd::v1alpha1::{
    Condition, ConditionKind, NodeReport, ShardSummary, SyncCluster, SyncClusterStatus,
};

/// What came of a reconcile.
#[derive(Debug)]
pub enum Outcome<'a> {
    /// The spec cannot be acted upon, and none before it could, in words.
    Invalid(&'a str),
    /// What there is could not be read, for some time now, in words.
    Unread(&'a str),
    /// A restored object is not acted upon yet; why, in words.
    Adopting(&'a str),
    /// The volumes come from another namespace or name, in words.
    VolumesMoved(&'a str),
    /// It was acted upon.
    Valid {
        /// The spec.
        valid: &'a Valid,
        /// What was seen.
        observed: &'a Observed,
        /// What was decided.
        plan: &'a Plan,
        /// Why it was not carried out, if it was not.
        failure: Option<&'a str>,
        /// Objects that could not be applied, and that the cluster is kept without.
        missing: &'a [ApplyError],
        /// What is wrong with the spec, where this was the last one that was valid.
        invalid: Option<&'a str>,
        /// See `status.trustRevision`; none: as before.
        trust: Option<&'a str>,
    },
}

/// A condition before it is dated.
struct Verdict {
    kind: ConditionKind,
    status: Truth,
    reason: &'static str,
    message: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Truth {
    True,
    False,
    Unknown,
}

impl Truth {
    const fn of(truth: bool) -> Self {
        if truth { Self::True } else { Self::False }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

/// The status that follows.
#[must_use]
pub fn status(cluster: &SyncCluster, outcome: &Outcome<'_>, now: Timestamp) -> SyncClusterStatus {
    let generation = cluster.metadata.generation;
    let mut status = cluster.status.clone().unwrap_or_default();
    let mut verdicts = match outcome {
        Outcome::Invalid(why) => {
            INVALID.clone_into(&mut status.phase);
            unknown(INVALID, why)
        }
        Outcome::Unread(why) => {
            UNREADABLE.clone_into(&mut status.phase);
            unknown(UNREADABLE, why)
        }
        Outcome::Adopting(why) => {
            ADOPTING.clone_into(&mut status.phase);
            adopting(why)
        }
        Outcome::VolumesMoved(why) => {
            VOLUMES_MOVED.clone_into(&mut status.phase);
            unknown(VOLUMES_MOVED, why)
        }
        Outcome::Valid {
            valid,
            observed,
            plan,
            failure,
            missing,
            invalid,
            trust,
        } => {
            if let Some(trust) = *trust {
                trust.clone_into(&mut status.trust_revision);
            }
            describe(&mut status, valid, observed, plan);
            let mut verdicts = judge(valid, observed, &status.nodes, plan, *failure, missing);
            verdicts.push(tolerance::judge(valid, observed, &status.conditions));
            if let Some(why) = invalid {
                verdicts.iter_mut().for_each(|verdict| spoil(verdict, why));
            }
            verdicts
        }
    };
    if let Some(Verdict { reason, .. }) = verdicts
        .iter()
        .find(|verdict| verdict.kind == ConditionKind::Progressing)
        && let Outcome::Valid { plan, invalid, .. } = outcome
    {
        let phase = if invalid.is_some() {
            INVALID
        } else if plan.step == Step::Done {
            "Running"
        } else {
            reason
        };
        phase.clone_into(&mut status.phase);
    }
    let has_limit = cluster.spec.resources.limits.contains_key("memory")
        || matches!(outcome, Outcome::Valid { valid, .. } if valid.has_default_memory || valid.limit_ranges.limit_memory());
    let ready = ready::ready(&verdicts, has_limit);
    verdicts.push(tolerance::warn(ready, &verdicts));
    qualify_commands(&mut verdicts, cluster);
    status.observed_generation = generation;
    let before = std::mem::take(&mut status.conditions);
    status.conditions = verdicts
        .into_iter()
        .map(|verdict| date(verdict, &before, generation, now))
        .collect();
    status
}

fn qualify_commands(verdicts: &mut [Verdict], cluster: &SyncCluster) {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    for verdict in verdicts {
        verdict.message = commands::qualify(&verdict.message, &namespace, &name);
    }
}

/// A status as a merge patch. That keeps what it does not name, so it has to name what is gone.
#[must_use]
pub fn patch(status: &SyncClusterStatus) -> Value {
    let mut status = json!(status);
    if let Some(fields) = status.as_object_mut() {
        for name in ["currentImage", "clusterVersion", "availableClusterVersion"] {
            fields.entry(name).or_insert(Value::Null);
        }
    }
    json!({"status": status})
}

/// Keeps the time of a condition whose status is as before.
fn date(
    verdict: Verdict,
    before: &[Condition],
    generation: Option<i64>,
    now: Timestamp,
) -> Condition {
    let status = verdict.status.name();
    let same = before
        .iter()
        .find(|condition| condition.kind == verdict.kind && condition.status == status);
    Condition {
        kind: verdict.kind,
        status: status.to_owned(),
        reason: verdict.reason.to_owned(),
        message: verdict.message,
        observed_generation: generation,
        last_transition_time: same.map_or(Time(now), |condition| {
            condition.last_transition_time.clone()
        }),
    }
}

const AS_WANTED: &str = "AsWanted";
const INVALID: &str = "InvalidSpec";
const UNREADABLE: &str = "Unreadable";
const VOLUMES_MOVED: &str = "VolumesMoved";
pub(super) const ADOPTING: &str = "Adopting";

/// The cluster is not available yet, and nothing is wrong.
fn adopting(why: &str) -> Vec<Verdict> {
    let mut verdicts = unknown(ADOPTING, why);
    for verdict in &mut verdicts {
        if verdict.kind == ConditionKind::Available || verdict.status != Truth::Unknown {
            verdict.status = Truth::of(verdict.kind == ConditionKind::Progressing);
        }
    }
    verdicts
}

/// Nothing is known about the cluster, beyond why.
fn unknown(reason: &'static str, why: &str) -> Vec<Verdict> {
    let verdict = |kind, status| Verdict {
        kind,
        status,
        reason,
        message: why.to_owned(),
    };
    vec![
        verdict(ConditionKind::Available, Truth::Unknown),
        verdict(ConditionKind::Progressing, Truth::False),
        verdict(ConditionKind::Degraded, Truth::True),
        verdict(ConditionKind::QuorumHealthy, Truth::Unknown),
        verdict(ConditionKind::DataBalanced, Truth::Unknown),
        verdict(ConditionKind::StorageReady, Truth::Unknown),
        verdict(ConditionKind::FaultTolerant, Truth::Unknown),
    ]
}

/// The spec is not valid, and the cluster is kept by the last one that was: what is known of it stays so.
fn spoil(verdict: &mut Verdict, why: &str) {
    match verdict.kind {
        ConditionKind::Degraded if verdict.status == Truth::True => {
            verdict.message = format!("{why}; besides, {}: {}", verdict.reason, verdict.message);
            verdict.reason = INVALID;
        }
        ConditionKind::Degraded => {
            verdict.status = Truth::True;
            verdict.reason = INVALID;
            why.clone_into(&mut verdict.message);
        }
        ConditionKind::Progressing if verdict.status != Truth::True => {
            verdict.reason = INVALID;
            why.clone_into(&mut verdict.message);
        }
        ConditionKind::Progressing
        | ConditionKind::Ready
        | ConditionKind::Available
        | ConditionKind::QuorumHealthy
        | ConditionKind::DataBalanced
        | ConditionKind::FaultTolerant
        | ConditionKind::StorageReady => {}
    }
}

fn describe(status: &mut SyncClusterStatus, valid: &Valid, observed: &Observed, plan: &Plan) {
    let labels = selector(&valid.name);
    let labels: Vec<String> = labels
        .into_iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    status.selector = labels.join(",");
    status.endpoint = endpoint(valid);
    versions::describe(status, observed, plan);
    status.current_nodes = plan.replicas;
    let ready = observed
        .pods
        .values()
        .filter(|pod| pod.phase == PodPhase::Ready)
        .count();
    status.ready_nodes = u32::try_from(ready).unwrap_or(u32::MAX);
    let Some(members) = &observed.members else {
        for node in &mut status.nodes {
            node.ready = false;
            node.problems.clear();
        }
        return;
    };
    status.nodes = report(members, &status.nodes);
    let count = |shards: usize| u32::try_from(shards).unwrap_or(u32::MAX);
    let factor = valid.desired.replication_factor as usize;
    let shards = members.shards.iter();
    status.shards = ShardSummary {
        total: count(members.shards.len()),
        leaderless: count(
            shards
                .clone()
                .filter(|shard| !members.is_led(shard))
                .count(),
        ),
        under_replicated: count(
            shards
                .filter(|shard| {
                    let good = shard
                        .replicas
                        .iter()
                        .filter(|replica| members.is_good(replica))
                        .count();
                    good < factor.max(shard.voters())
                })
                .count(),
        ),
    };
}

fn report(members: &Members, before: &[NodeReport]) -> Vec<NodeReport> {
    let mut nodes: Vec<NodeReport> = members
        .nodes
        .iter()
        .map(|(id, member)| {
            let replicas = members.shards.iter().flat_map(|shard| &shard.replicas);
            let lag = replicas
                .filter(|replica| replica.node == *id)
                .map(|replica| replica.lag)
                .max();
            NodeReport {
                name: member.name.clone(),
                id: *id,
                ready: member.is_reachable && member.is_ready,
                lifecycle: match member.lifecycle {
                    Lifecycle::Active => "Active",
                    Lifecycle::Draining => "Draining",
                    Lifecycle::Lost => "Lost",
                }
                .to_owned(),
                version: member.version.clone(),
                shards_led: member.led,
                shards_held: member.held,
                lag: coarse(lag.unwrap_or(0)),
                zone: member.zone.clone(),
                problems: health::problems(*id, member, before),
            }
        })
        .collect();
    nodes.sort_by_key(|node| (node.name.len(), node.name.clone(), node.id));
    nodes
}

/// Rounds down so far that a busy cluster's status is not written all the time: 0 below 100, and powers
/// of ten above.
fn coarse(lag: u64) -> u64 {
    match lag.checked_ilog10() {
        Some(digits) if digits >= 2 => 10_u64.saturating_pow(digits),
        Some(_) | None => 0,
    }
}

#[cfg(test)]
mod tests;
