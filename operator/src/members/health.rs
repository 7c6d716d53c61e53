//! The health of each member, and the links that are cut, from all answers together.
//!
//! Invariant: what a node says about itself counts before what its peers relay, because they may not reach it.

use lockstep_proto::cluster::v1::{
    GetStatusResponse, HealthProblem, HealthProblemKind, NodeStatus,
};

use crate::controllers::cluster::observed::{Problem, ProblemKind};

/// The problems of a node, of which `relayed` is a peer's view.
pub(super) fn problems(relayed: &NodeStatus, answers: &[&GetStatusResponse]) -> Vec<Problem> {
    let id = relayed.node_id;
    let own = answers.iter().filter(|answer| answer.answered_by == id);
    let mut own = own.flat_map(|answer| &answer.nodes);
    let node = own.find(|node| node.node_id == id).unwrap_or(relayed);
    let problems = node.health.iter().flat_map(|health| &health.problems);
    problems.map(problem).collect()
}

fn problem(problem: &HealthProblem) -> Problem {
    let kind = match problem.kind() {
        HealthProblemKind::DiskSlow => ProblemKind::DiskSlow,
        HealthProblemKind::DiskStalled => ProblemKind::DiskStalled,
        HealthProblemKind::DiskLow => ProblemKind::DiskLow,
        HealthProblemKind::MemoryLow => ProblemKind::MemoryLow,
        HealthProblemKind::Damage => ProblemKind::Damage,
        HealthProblemKind::PeerUnreachable => ProblemKind::PeerUnreachable,
        HealthProblemKind::Unspecified => ProblemKind::Unknown,
    };
    Problem {
        kind,
        message: problem.message.clone(),
    }
}

/// Each member that does not reach another one which the best answer has as reachable, and that one.
pub(super) fn unheard(answers: &[&GetStatusResponse], best: &GetStatusResponse) -> Vec<(u64, u64)> {
    let mut links = Vec::new();
    for answer in answers {
        let from = answer.answered_by;
        if best.nodes.iter().all(|node| node.node_id != from) {
            continue;
        }
        let reaches = |id: u64| {
            let mut nodes = answer.nodes.iter();
            nodes.any(|node| node.node_id == id && node.reachable)
        };
        let reached = best.nodes.iter().filter(|node| node.reachable);
        let missed = reached.filter(|node| !reaches(node.node_id));
        links.extend(missed.map(|node| (from, node.node_id)));
    }
    links
}

#[cfg(test)]
mod tests {
    use lockstep_proto::cluster::v1::NodeHealth;

    use super::*;

    fn answer(answered_by: u64, reached: [bool; 3]) -> GetStatusResponse {
        GetStatusResponse {
            answered_by,
            nodes: (1..)
                .zip(reached)
                .map(|(node_id, reachable)| NodeStatus {
                    node_id,
                    reachable,
                    ..NodeStatus::default()
                })
                .collect(),
            ..GetStatusResponse::default()
        }
    }

    #[test]
    fn who_does_not_reach_whom_is_named() {
        let (one, two) = (answer(1, [true; 3]), answer(2, [true; 3]));
        assert_eq!(unheard(&[&one, &two], &one), []);
        // Whom nobody reaches is away, which is said elsewhere.
        let away = answer(1, [true, true, false]);
        let deaf = answer(2, [true, true, false]);
        assert_eq!(unheard(&[&away, &deaf], &away), []);
        let other = answer(3, [true, false, true]);
        assert_eq!(unheard(&[&one, &deaf, &other], &one), [(2, 3), (3, 2)]);
    }

    #[test]
    fn an_isolated_node_reports_its_own_problems() {
        let majority = answer(1, [true, true, false]);
        let mut isolated = answer(3, [false, false, true]);
        let cut_off = HealthProblem {
            kind: HealthProblemKind::PeerUnreachable.into(),
            message: "no majority".to_owned(),
            ..HealthProblem::default()
        };
        isolated.nodes[2].health = Some(NodeHealth {
            problems: vec![cut_off],
        });
        let expected = Problem {
            kind: ProblemKind::PeerUnreachable,
            message: "no majority".to_owned(),
        };
        let answers = [&majority, &isolated];
        assert_eq!(problems(&majority.nodes[2], &answers), [expected]);
        assert_eq!(problems(&majority.nodes[1], &answers), []);
    }
}
