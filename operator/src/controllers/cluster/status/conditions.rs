//! The conditions of a cluster that was observed, one function for each.

use super::{AS_WANTED, Truth, Verdict, health};
use crate::{
    controllers::cluster::{
        apply::ApplyError,
        observed::{Observed, PodPhase, ProblemKind},
        plan::{Plan, Refusal, Step},
        planned,
        validate::Valid,
    },
    crd::v1alpha1::{ConditionKind, NodeReport},
};

pub(super) fn judge(
    valid: &Valid,
    observed: &Observed,
    nodes: &[NodeReport],
    plan: &Plan,
    failure: Option<&str>,
    missing: &[ApplyError],
) -> Vec<Verdict> {
    vec![
        available(valid, observed),
        progressing(plan, failure),
        with_cause(degraded(observed, nodes, plan, failure, missing), observed),
        quorum(observed),
        balanced(valid, observed),
        storage(valid, observed),
    ]
}

/// Adds why a pod is down, where something more urgent such as a lost quorum gives the reason.
fn with_cause(mut degraded: Verdict, observed: &Observed) -> Verdict {
    let stuck = observed.pods.iter().find_map(|(ordinal, pod)| {
        let PodPhase::Stuck(why) = &pod.phase else {
            return None;
        };
        Some((ordinal, why))
    });
    if let Some((ordinal, why)) = stuck
        && degraded.status == Truth::True
        && !degraded.message.contains(why.as_str())
    {
        degraded.message = format!("{}. Pod {ordinal} does not start: {why}", degraded.message);
    }
    degraded
}

const SILENT: &str = "no member of the cluster answers the operator";

fn available(valid: &Valid, observed: &Observed) -> Verdict {
    let kind = ConditionKind::Available;
    if valid.is_restoring {
        return Verdict {
            kind,
            status: Truth::False,
            reason: "Restoring",
            message: "clients are kept out until the backup is restored".to_owned(),
        };
    }
    let Some(members) = &observed.members else {
        return Verdict {
            kind,
            status: Truth::False,
            reason: "NoMemberAnswers",
            message: SILENT.to_owned(),
        };
    };
    let leaderless = members
        .shards
        .iter()
        .filter(|shard| !members.is_led(shard))
        .count();
    let ready = observed
        .pods
        .values()
        .filter(|pod| pod.phase == PodPhase::Ready)
        .count();
    if members.shards.is_empty() || leaderless > 0 {
        let message = format!(
            "{leaderless} of {} shards have no leader",
            members.shards.len()
        );
        return Verdict {
            kind,
            status: Truth::False,
            reason: "ShardsWithoutLeader",
            message,
        };
    }
    if ready == 0 {
        let message = "no pod is ready, so the Service has no endpoints".to_owned();
        return Verdict {
            kind,
            status: Truth::False,
            reason: "NoPodReady",
            message,
        };
    }
    let message = format!("all {} shards have a leader", members.shards.len());
    Verdict {
        kind,
        status: Truth::True,
        reason: "Serving",
        message,
    }
}

fn progressing(plan: &Plan, failure: Option<&str>) -> Verdict {
    let (status, reason, message) = match (&plan.step, failure) {
        (Step::Act(action), Some(failure)) => (Truth::True, action.reason(), failure.to_owned()),
        (_, Some(failure)) => (Truth::True, "Failing", failure.to_owned()),
        (Step::Act(action), None) => (Truth::True, action.reason(), action.to_string()),
        (Step::Wait(waiting), None) => (
            Truth::of(!waiting.is_final()),
            waiting.reason(),
            waiting.to_string(),
        ),
        (Step::Refuse(refusal), None) => (Truth::False, refusal.reason(), refusal.to_string()),
        (Step::Done, None) => (
            Truth::False,
            AS_WANTED,
            "the cluster is as its spec says".to_owned(),
        ),
    };
    Verdict {
        kind: ConditionKind::Progressing,
        status,
        reason,
        message,
    }
}

fn degraded(
    observed: &Observed,
    nodes: &[NodeReport],
    plan: &Plan,
    failure: Option<&str>,
    missing: &[ApplyError],
) -> Verdict {
    let kind = ConditionKind::Degraded;
    if let Some(failure) = failure {
        return Verdict {
            kind,
            status: Truth::True,
            reason: "Failing",
            message: failure.to_owned(),
        };
    }
    if let Step::Refuse(refusal) = &plan.step
        && *refusal != Refusal::Paused
    {
        return Verdict {
            kind,
            status: Truth::True,
            reason: refusal.reason(),
            message: refusal.to_string(),
        };
    }
    if let Some(verdict) = away(observed).or_else(|| unhealthy(observed, nodes)) {
        return verdict;
    }
    if let Some(first) = missing.first() {
        let all: Vec<String> = missing.iter().map(ToString::to_string).collect();
        return Verdict {
            kind,
            status: Truth::True,
            reason: first.reason(),
            message: all.join("; "),
        };
    }
    overdue(observed).unwrap_or_else(|| {
        let message = if observed.planned.is_empty() {
            "every node answers and is healthy"
        } else {
            "pods stop or start as planned, and the other nodes are healthy"
        };
        Verdict {
            kind,
            status: Truth::False,
            reason: "AllWell",
            message: message.to_owned(),
        }
    })
}

fn away(observed: &Observed) -> Option<Verdict> {
    let members = observed.members.as_ref()?;
    let away: Vec<&str> = members
        .nodes
        .iter()
        .filter(|(id, member)| {
            !member.is_running() && !planned::is_excused(observed, members, **id)
        })
        .map(|(_, member)| member.name.as_str())
        .collect();
    (!away.is_empty()).then(|| Verdict {
        kind: ConditionKind::Degraded,
        status: Truth::True,
        reason: "NodesAway",
        message: format!("no answer from {}", away.join(", ")),
    })
}

/// While pods stop and start as planned, it is no fault that nodes miss each other.
fn unhealthy(observed: &Observed, nodes: &[NodeReport]) -> Option<Verdict> {
    let mut nodes = nodes.to_vec();
    if !planned::on_time(observed).is_empty() {
        let cut = ProblemKind::PeerUnreachable.reason();
        for node in &mut nodes {
            node.problems.retain(|problem| problem.reason != cut);
        }
    }
    health::degraded(&nodes)
}

fn overdue(observed: &Observed) -> Option<Verdict> {
    let mut pods = observed.planned.iter();
    let (ordinal, _) = pods.find(|(_, time)| **time >= planned::OVERDUE)?;
    let minutes = planned::OVERDUE.as_secs() / 60;
    Some(Verdict {
        kind: ConditionKind::Degraded,
        status: Truth::True,
        reason: "PodOverdue",
        message: format!(
            "pod {ordinal} has not finished stopping or starting within {minutes} minutes: see its events and its log"
        ),
    })
}

fn quorum(observed: &Observed) -> Verdict {
    let kind = ConditionKind::QuorumHealthy;
    let Some(members) = &observed.members else {
        return Verdict {
            kind,
            status: Truth::Unknown,
            reason: "NoMemberAnswers",
            message: SILENT.to_owned(),
        };
    };
    let lost: Vec<String> = members
        .shards
        .iter()
        .filter(|shard| !members.can_commit(shard))
        .map(|shard| shard.id.to_string())
        .collect();
    if lost.is_empty() {
        let message = "every shard has a majority of its replicas".to_owned();
        return Verdict {
            kind,
            status: Truth::True,
            reason: "Majorities",
            message,
        };
    }
    let message = format!(
        "shards {} have no majority; see `lockstepctl status`",
        lost.join(", ")
    );
    Verdict {
        kind,
        status: Truth::False,
        reason: "QuorumLost",
        message,
    }
}

fn balanced(valid: &Valid, observed: &Observed) -> Verdict {
    let kind = ConditionKind::DataBalanced;
    let Some(members) = &observed.members else {
        return Verdict {
            kind,
            status: Truth::Unknown,
            reason: "NoMemberAnswers",
            message: SILENT.to_owned(),
        };
    };
    let factor = valid.desired.replication_factor as usize;
    let is_short = members.shards.iter().any(|shard| shard.voters() < factor);
    if members.is_settled && !is_short {
        let message = "every shard has its replicas where they should be".to_owned();
        return Verdict {
            kind,
            status: Truth::True,
            reason: "Balanced",
            message,
        };
    }
    let first = members.obstacles.first().cloned();
    let message = first.unwrap_or_else(|| "replicas are being moved".to_owned());
    Verdict {
        kind,
        status: Truth::False,
        reason: "Moving",
        message,
    }
}

fn storage(valid: &Valid, observed: &Observed) -> Verdict {
    let kind = ConditionKind::StorageReady;
    let bytes = valid.desired.storage_bytes;
    let mut claims = observed.claims.values();
    if let Some(refused) = &observed.refused_growth
        && refused.bytes == bytes
        && claims.any(|claim| claim.requested_bytes < bytes)
    {
        return Verdict {
            kind,
            status: Truth::False,
            reason: "GrowthRefused",
            message: refused.why.clone(),
        };
    }
    if let Some(class) = &valid.desired.storage_class {
        let claims = observed.claims.values();
        let others = claims.filter(|claim| claim.class.as_ref() != Some(class));
        let others: Vec<&str> = others.map(|claim| claim.name.as_str()).collect();
        if !others.is_empty() {
            return Verdict {
                kind,
                status: Truth::False,
                reason: "OtherStorageClass",
                message: format!("the claims {} are not of class {class}", others.join(", ")),
            };
        }
    }
    let small = observed
        .claims
        .iter()
        .filter(|(_, claim)| claim.capacity_bytes < claim.requested_bytes);
    let small: Vec<String> = small.map(|(ordinal, _)| ordinal.to_string()).collect();
    if small.is_empty() {
        let message = "every volume has its size".to_owned();
        return Verdict {
            kind,
            status: Truth::True,
            reason: "Sized",
            message,
        };
    }
    let message = format!(
        "the volumes of pods {} are not bound, or not as large as asked for, yet",
        small.join(", ")
    );
    Verdict {
        kind,
        status: Truth::False,
        reason: "VolumesPending",
        message,
    }
}
