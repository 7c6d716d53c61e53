//! The nodes' health in the status, and the events that follow from it.
//!
//! Invariant: a message whose numbers alone have changed stays as it was. Every write of the status causes a reconcile,
//! so free bytes or latencies in it would keep the operator busy.

use super::{Truth, Verdict};
use crate::{
    controllers::cluster::observed::{Member, Problem},
    crd::v1alpha1::{ConditionKind, NodeProblem, NodeReport},
};

/// Problems that a condition spells out, and new ones that get events at a time. `status.nodes` has all.
const MAX_NAMED: usize = 5;

/// A member's problems. `before` is what the status said about the nodes so far.
pub(super) fn problems(id: u64, member: &Member, before: &[NodeReport]) -> Vec<NodeProblem> {
    let describe = |problem: &Problem| {
        let reason = problem.kind.reason();
        let same = reported(before, id).find(|earlier| {
            earlier.reason == reason && wording(&earlier.message).eq(wording(&problem.message))
        });
        same.cloned().unwrap_or_else(|| NodeProblem {
            reason: reason.to_owned(),
            message: problem.message.clone(),
        })
    };
    member.problems.iter().map(describe).collect()
}

fn reported(nodes: &[NodeReport], id: u64) -> impl Iterator<Item = &NodeProblem> {
    let node = nodes.iter().filter(move |node| node.id == id);
    node.flat_map(|node| &node.problems)
}

/// A message without its numbers.
fn wording(message: &str) -> impl Iterator<Item = char> {
    message
        .chars()
        .filter(|sign| !sign.is_ascii_digit() && *sign != '.')
}

fn all(nodes: &[NodeReport]) -> impl Iterator<Item = (&NodeReport, &NodeProblem)> {
    nodes
        .iter()
        .flat_map(|node| node.problems.iter().map(move |problem| (node, problem)))
}

/// `Degraded`, if a node is unhealthy.
pub(super) fn degraded(nodes: &[NodeReport]) -> Option<Verdict> {
    let named = all(nodes).take(MAX_NAMED);
    let mut named: Vec<String> = named
        .map(|(node, problem)| format!("{} ({}): {}", node.name, problem.reason, problem.message))
        .collect();
    if let more @ 1.. = all(nodes).count().saturating_sub(MAX_NAMED) {
        named.push(format!("{more} more in status.nodes"));
    }
    (!named.is_empty()).then(|| Verdict {
        kind: ConditionKind::Degraded,
        status: Truth::True,
        reason: "NodesUnhealthy",
        message: named.join("; "),
    })
}

/// The reason and the note of an event for each problem that a node did not have before.
#[must_use]
pub fn new_problems(before: &[NodeReport], now: &[NodeReport]) -> Vec<(String, String)> {
    let new = all(now).filter(|(node, problem)| {
        reported(before, node.id).all(|earlier| earlier.reason != problem.reason)
    });
    let event = |(node, problem): (&NodeReport, &NodeProblem)| {
        let note = format!("{}: {}", node.name, problem.message);
        (problem.reason.clone(), note)
    };
    new.take(MAX_NAMED).map(event).collect()
}
