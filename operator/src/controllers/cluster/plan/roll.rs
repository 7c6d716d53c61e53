//! Rolls out new templates, and restarts pods whose file systems grow only then.
//!
//! Invariant: serving pods are replaced one at a time, and only while every shard has all its
//! healthy voters up to date, a majority without this pod, and voters that reach each other, because any
//! of them may lead next. Pods that serve nobody come first, then unhealthy nodes, and the one that leads most comes
//! last. A shard's last healthy node stays. A shard with a single replica cannot be rolled without a gap; that was its user's choice.
//!
//! A roll also waits while nodes move anything, leadership included. They spread leadership that
//! has been uneven for some seconds, as it is after every restart, and could give some to a node
//! that has just handed its own over and is about to stop. Once it is even, the hand-over starts
//! those seconds anew. Moves that the nodes cannot finish are no reason to wait, because they do
//! not spread leadership then. With `skipChecks`, only the majority counts.

use std::cmp::Reverse;

use super::{Action, Refusal, STUCK_AFTER, Situation, Step, Waiting, expand, impaired, volumes};
use crate::controllers::cluster::observed::{
    Member, Observed, Ordinal, Pod, PodPhase, ProblemKind, Set, Shard,
};

fn is_outdated(set: &Set, pod: &Pod) -> bool {
    set.is_current && pod.revision != set.revision
}

/// True if a pod is to be recreated.
fn is_due(set: &Set, observed: &Observed, ordinal: Ordinal, pod: &Pod) -> bool {
    is_outdated(set, pod) || expand::needs_restart(observed, ordinal)
}

/// The outdated pods whose nodes do not serve, as far as Kubernetes can tell. Of a machine that is away it can tell
/// nothing: nodes go on serving there, and stop when it comes back if their pods were deleted meanwhile.
fn idle<'a>(set: &'a Set, observed: &'a Observed) -> impl Iterator<Item = (Ordinal, &'a Pod)> {
    let outdated = observed
        .pods
        .iter()
        .filter(|(ordinal, pod)| is_due(set, observed, **ordinal, pod));
    let idle = outdated.filter(|(_, pod)| match pod.phase {
        // Where nothing runs, the template may be why an autoscaler adds no machine to the volume's zone.
        PodPhase::Unschedulable(_) => pod.away.is_none() || observed.members.is_none(),
        PodPhase::Stuck(_) | PodPhase::NotReady => pod.away.is_none(),
        PodPhase::Ready | PodPhase::Impaired(_) | PodPhase::Terminating => false,
    });
    idle.map(|(ordinal, pod)| (*ordinal, pod))
}

/// An outdated pod whose node does not serve: another template may be what it lacks.
pub(super) fn release_outdated(set: &Set, observed: &Observed) -> Option<Action> {
    let mut free = idle(set, observed).filter(|(ordinal, _)| {
        !is_needed(set, observed, *ordinal) && volumes::lost_with(observed, *ordinal).is_none()
    });
    let (ordinal, pod) = free.next()?;
    Some(Action::ReleasePod {
        ordinal,
        uid: pod.uid.clone(),
        version: pod.version.clone(),
    })
}

/// True if an unready pod has to stay: its node runs, and another pod is about to stop or a shard needs its vote.
///
/// If nodes are unready because they are unhealthy, all may be needed and none be of use, and only a new template may
/// help. They then go one at a time: each once all nodes run, and once the outage has outlasted a hiccup of the network.
fn is_needed(set: &Set, observed: &Observed, ordinal: Ordinal) -> bool {
    let Some(members) = &observed.members else {
        return false;
    };
    let running = |ordinal: Ordinal| {
        let member = members.of(ordinal).map(|(_, member)| member);
        member.filter(|member| member.is_running())
    };
    let Some(member) = running(ordinal) else {
        return false;
    };
    let phases = || observed.pods.values().map(|pod| &pod.phase);
    if phases().any(|phase| *phase == PodPhase::Terminating) {
        return true;
    }
    let is_useless = !member.is_healthy()
        && (!member.can_vote() || !phases().any(PodPhase::serves))
        && observed.steady >= STUCK_AFTER
        && (0..set.replicas).all(|other| members.lacks(other) || running(other).is_some());
    members.relies_on(ordinal) && !is_useless
}

/// Why an outdated pod that does not serve is kept all the same.
pub(super) fn held_back(set: &Set, observed: &Observed) -> Option<Refusal> {
    idle(set, observed).find_map(|(ordinal, _)| volumes::lost_with(observed, ordinal))
}

/// An outdated pod whose node serves.
struct Candidate<'a> {
    ordinal: Ordinal,
    pod: &'a Pod,
    node: u64,
    member: &'a Member,
}

impl Situation<'_> {
    /// The next serving pod to be made anew; all nodes are known to serve.
    pub(super) fn roll_serving(&self) -> Option<Step> {
        let pods = self.observed.pods.iter();
        let outdated =
            pods.filter(|(ordinal, pod)| is_due(self.set, self.observed, **ordinal, pod));
        let mut candidates: Vec<Candidate<'_>> = outdated
            .filter_map(|(ordinal, pod)| {
                let (node, member) = self.members.of(*ordinal)?;
                Some(Candidate {
                    ordinal: *ordinal,
                    pod,
                    node,
                    member,
                })
            })
            .collect();
        candidates.sort_by_key(|one| {
            let is_ready = one.pod.phase == PodPhase::Ready;
            (
                is_ready,
                one.member.is_healthy(),
                one.member.led,
                Reverse(one.ordinal),
            )
        });
        let Some(first) = candidates.first() else {
            return (!self.set.is_current).then_some(Step::Wait(Waiting::TemplateUnseen));
        };
        // Of several unhealthy nodes, perhaps only one can be spared.
        let mut unhealthy = candidates.iter().filter(|one| !one.member.is_healthy());
        let next = unhealthy.find(|one| self.obstacle(one).is_none());
        let next = next.unwrap_or(first);
        let is_healthy = next.member.is_healthy();
        Some(self.obstacle(next).unwrap_or_else(|| {
            Step::Act(Action::RestartPod {
                ordinal: next.ordinal,
                uid: next.pod.uid.clone(),
                node: next.node,
                asks_budget: next.pod.phase == PodPhase::Ready
                    && (is_healthy || self.members.evictable() > 0),
                is_healthy,
            })
        }))
    }

    /// Why a pod is not restarted now.
    fn obstacle(&self, candidate: &Candidate<'_>) -> Option<Step> {
        let Candidate {
            ordinal, pod, node, ..
        } = *candidate;
        // A template with which something does not start goes no further.
        if let Some(refusal) = impaired(self.observed).filter(|_| pod.phase == PodPhase::Ready) {
            return Some(Step::Refuse(refusal));
        }
        let is_careful = !self.desired.skips_checks;
        let damaged = self.members.shards.iter().find(|shard| {
            let alone = self.desired.replication_factor == 1 && shard.voters() == 1;
            let survives =
                alone || !shard.is_voter(node) || self.members.survives_without(shard, node);
            (is_careful && !self.has_caught_up(shard)) || !survives
        });
        if let Some(shard) = damaged {
            return Some(Step::Wait(Waiting::CatchingUp(shard.id)));
        }
        if let Some(refusal) = volumes::lost_with(self.observed, ordinal) {
            return Some(Step::Refuse(refusal));
        }
        if is_careful
            && let Some(step) = self.cut_link(node).or_else(|| self.last_healthy(candidate))
        {
            return Some(step);
        }
        if is_careful && !self.members.is_settled && self.members.obstacles.is_empty() {
            return Some(Step::Wait(Waiting::Balancing(Vec::new())));
        }
        let is_early = self.observed.steady < self.desired.roll_delay;
        let is_ready = pod.phase == PodPhase::Ready;
        let pods = self.observed.pods.values();
        pods.filter(|other| !is_outdated(self.set, other))
            .any(|updated| is_early || (is_ready && is_careful && updated.is_restarting))
            .then_some(Step::Wait(Waiting::RolloutDelay))
    }

    /// True if a shard is led and has all its voters up to date, apart from those on unhealthy nodes, which may lag
    /// for ever.
    fn has_caught_up(&self, shard: &Shard) -> bool {
        let members = self.members;
        let mut replicas = shard.replicas.iter();
        shard.leader.is_some()
            && replicas
                .all(|replica| members.is_good(replica) || members.is_unhealthy(replica.node))
    }

    /// A link that has to work before `node` stops. One that the nodes do not report as a problem is about to come up,
    /// as after a restart. A lasting cut matters only between the voters that are to carry one of this node's shards.
    fn cut_link(&self, node: u64) -> Option<Step> {
        let is_reported = |id: u64| {
            let member = self.members.nodes.get(&id);
            member.is_some_and(|member| member.has(ProblemKind::PeerUnreachable))
        };
        let (from, to) = self.members.unheard.iter().copied().find(|(from, to)| {
            let mut shards = self.members.shards.iter();
            let is_needed = ![*from, *to].contains(&node)
                && shards.any(|shard| [node, *from, *to].iter().all(|id| shard.is_voter(*id)));
            is_needed || !(is_reported(*from) || is_reported(*to))
        })?;
        let (from, to) = (self.name(from), self.name(to));
        Some(Step::Wait(Waiting::Unheard { from, to }))
    }

    /// Refuses to stop the only healthy node that could lead a shard.
    fn last_healthy(&self, candidate: &Candidate<'_>) -> Option<Step> {
        let (members, node) = (self.members, candidate.node);
        if !candidate.member.is_healthy() {
            return None;
        }
        let mut shards = members.shards.iter().filter(|shard| shard.is_voter(node));
        shards.find_map(|shard| {
            let voters = shard.replicas.iter().filter(|replica| replica.is_voter);
            let others: Vec<u64> = voters
                .map(|replica| replica.node)
                .filter(|id| *id != node)
                .collect();
            let is_last = !others.is_empty() && others.iter().all(|id| members.is_unhealthy(*id));
            is_last.then(|| {
                Step::Refuse(Refusal::LastHealthyNode {
                    name: self.name(node),
                    shard: shard.id,
                    unhealthy: others.iter().map(|id| self.name(*id)).collect(),
                })
            })
        })
    }

    fn name(&self, node: u64) -> String {
        let member = self.members.nodes.get(&node);
        member.map_or_else(String::new, |member| member.name.clone())
    }
}
