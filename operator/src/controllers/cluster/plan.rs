//! Decides what to do next: a function of the desired and the actual state.
//!
//! Invariants, which a simulation in `plan/tests` checks:
//! - At most one voluntary disruption: nothing that serves is taken away while anything else is.
//! - No action makes a shard lose its majority.
//! - There is always a step, a named condition to wait for, or a named refusal.
//!
//! Urgency decides the order: pods that a bad template keeps from starting, larger volumes (nothing
//! else cures a full disk), repairs, whatever was begun, more nodes, fewer nodes, another storage class, and only then new
//! templates for serving pods, and the cluster version last. A lost quorum is never repaired by guessing. Sources: the predicates
//! of Elastic's StatefulSet driver (a named refusal each), and Strimzi's check of the quorum
//! without the node.

mod expand;
mod finish;
mod repair;
mod roll;
mod scale;
mod step;
mod storage_class;
mod upgrade;
mod volumes;

use std::time::Duration;

pub use expand::unfinished_resize;
pub use step::{Action, Plan, Refusal, Step, Waiting};
pub use storage_class::needs_second_seed;
pub use upgrade::{CheckOrder, Obstacle, Release};

use upgrade::Admission;

use super::{
    identity::Identity,
    observed::{Lifecycle, Members, Observed, Ordinal, PodPhase, Set},
};

/// After so long a pod that does not start is said to be stuck: a machine, a volume, an image or a Secret may
/// come some seconds after it.
pub(crate) const STUCK_AFTER: Duration = Duration::from_secs(30);

/// What is wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Desired {
    /// How many nodes.
    pub nodes: u32,
    /// Voters of each shard.
    pub replication_factor: u32,
    /// The size of each volume, in bytes.
    pub storage_bytes: u64,
    /// The class of the volumes; none: new ones get the default class, and any class may stay.
    pub storage_class: Option<String>,
    /// After how long a node that is away is replaced; none: never.
    pub replace_after: Option<Duration>,
    /// How long a restarted pod serves before the next one restarts.
    pub roll_delay: Duration,
    /// A roll waits only for majorities.
    pub skips_checks: bool,
    /// Whether it runs at all.
    pub state: RunState,
    /// The image of the nodes.
    pub image: String,
    /// The cluster version is not raised.
    pub holds_version: bool,
    /// All pods may stop at once for an upgrade that needs it.
    pub allows_full_stop: bool,
    /// What is to be done to move a node to another machine.
    pub moving: Option<Move>,
}

/// A stage of moving a node to another machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    /// There is an extra pod.
    Probe,
    /// There is an extra pod, and this pod's volume is replaced.
    Node(Ordinal),
}

/// Whether a cluster runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    /// It is kept as its spec says.
    Running,
    /// Nothing is changed.
    Paused,
    /// It has no pods.
    Stopped,
}

/// A cluster whose set exists and whose members answer.
struct Situation<'a> {
    desired: &'a Desired,
    observed: &'a Observed,
    set: &'a Set,
    members: &'a Members,
    /// Why no pod is rolled now.
    hold: Option<Step>,
    /// The pods whose volumes move to another class or machine. `desired` counts the extra node for that.
    outdated_volumes: Vec<Ordinal>,
}

/// What to do next.
#[must_use]
pub fn plan(desired: &Desired, observed: &Observed) -> Plan {
    let admission = upgrade::admit(desired, observed);
    let plan = decide(desired, observed, &admission);
    let plan = admission.limit(plan, desired, observed);
    let step = storage_class::explain(plan.step, desired, observed);
    let step = repair::explain(step, desired, observed);
    Plan {
        step: volumes::check(step, observed),
        ..plan
    }
}

fn decide(desired: &Desired, observed: &Observed, admission: &Admission) -> Plan {
    let Some(set) = &observed.set else {
        return found(desired, observed);
    };
    let keep = |step| Plan {
        replicas: set.replicas,
        storage_bytes: set.storage_bytes,
        leaving: set.leaving,
        release: Release::default(),
        step,
    };
    if let Some(plan) = number_of_pods(desired, observed, set) {
        return plan;
    }
    let hold = admission.hold(observed);
    // Serves nobody: it may go at any time, and has to, or a bad template could never be taken back.
    if let Some(action) = roll::release_outdated(set, observed).filter(|_| hold.is_none()) {
        return keep(Step::Act(action));
    }
    if let Some(action) = repair::release_without_volume(observed) {
        return keep(Step::Act(action));
    }
    // What a full disk has stopped answers nobody, and only more room helps.
    if let Some(action) = expand::enlarge(desired, observed) {
        return keep(Step::Act(action));
    }
    let correction = expand::take_back(desired, observed, set)
        .or_else(|| storage_class::correct(desired, observed, set));
    if let Some(action) = correction.filter(|_| hold.is_none()) {
        return keep(Step::Act(action));
    }
    if let Identity::Agreed(id) = &observed.identity {
        return keep(Step::Act(Action::PinCluster(id.clone())));
    }
    let Some(members) = &observed.members else {
        return keep(silence(set, observed));
    };
    let situation = Situation {
        desired: &Desired {
            nodes: storage_class::node_count(desired, observed),
            ..desired.clone()
        },
        outdated_volumes: storage_class::outdated(desired, observed),
        observed,
        set,
        members,
        hold,
    };
    situation.next()
}

/// What to do about the set as a whole: that it stands still, stops, starts, or has not the number of pods
/// that it was given.
fn number_of_pods(desired: &Desired, observed: &Observed, set: &Set) -> Option<Plan> {
    let keep = |step| Plan {
        replicas: set.replicas,
        storage_bytes: set.storage_bytes,
        leaving: set.leaving,
        release: Release::default(),
        step,
    };
    if desired.state == RunState::Paused {
        return Some(keep(Step::Refuse(Refusal::Paused)));
    }
    if set.is_terminating {
        return Some(keep(Step::Wait(Waiting::SetTerminating)));
    }
    if desired.state == RunState::Stopped {
        if let Some(refusal) = volumes::lost_by_stopping(observed) {
            return Some(keep(Step::Refuse(refusal)));
        }
        let waiting = if observed.pods.is_empty() {
            Waiting::Stopped
        } else {
            Waiting::Stopping
        };
        return Some(Plan {
            replicas: 0,
            ..keep(Step::Wait(waiting))
        });
    }
    if set.recorded.unwrap_or(set.replicas) == 0 {
        let (replicas, step) = begin(desired, observed, set.replicas);
        return Some(Plan {
            replicas,
            ..keep(step)
        });
    }
    if let Some(recorded) = set.recorded.filter(|recorded| *recorded != set.replicas) {
        // More pods may have joined, and then hold data: they leave in order, as by a smaller spec.
        let replicas = recorded.max(set.replicas);
        let found = set.replicas;
        return Some(Plan {
            replicas,
            ..keep(Step::Act(Action::UndoScale { found, recorded }))
        });
    }
    None
}

/// There is no set: it is made, unless nothing may be.
fn found(desired: &Desired, observed: &Observed) -> Plan {
    // One that was deleted without its pods has them back.
    let pods = observed.pods.keys().next_back();
    let here = pods.map_or(0, |ordinal| ordinal.saturating_add(1));
    let (replicas, step) = match desired.state {
        RunState::Running => begin(desired, observed, here),
        RunState::Paused => (here, Step::Refuse(Refusal::Paused)),
        RunState::Stopped => match volumes::lost_by_stopping(observed) {
            Some(refusal) => (here, Step::Refuse(refusal)),
            None => (0, Step::Wait(Waiting::Stopped)),
        },
    };
    Plan {
        replicas,
        storage_bytes: desired.storage_bytes,
        leaving: None,
        release: Release::default(),
        step,
    }
}

/// How many pods a set begins with that has `here` already: those whose data there is, for all members are needed
/// before any may leave in order.
fn begin(desired: &Desired, observed: &Observed, here: u32) -> (u32, Step) {
    let claims = observed.claims.keys().next_back();
    let pods = observed.pods.keys().next_back();
    let highest = claims
        .max(pods)
        .map_or(0, |ordinal| ordinal.saturating_add(1));
    let replicas = desired.nodes.max(highest).max(here);
    match volumes::foreign(observed, here..replicas) {
        Some(refusal) => (here, Step::Refuse(refusal)),
        None => (replicas, Step::Wait(Waiting::Creating)),
    }
}

/// No member answers: what is waited for, or what is in the way.
fn silence(set: &Set, observed: &Observed) -> Step {
    if let Some(refusal) = stuck(observed) {
        return Step::Refuse(refusal);
    }
    if let Some(refusal) = volumes::foreign(observed, ..set.replicas) {
        return Step::Refuse(refusal);
    }
    let missing = not_serving(set, observed);
    match (&observed.identity, foreign(observed)) {
        (Identity::Pinned(_) | Identity::Agreed(_), Some(refusal)) => Step::Refuse(refusal),
        _ if !missing.is_empty() => Step::Wait(Waiting::PodsStarting(missing)),
        (_, None) => Step::Refuse(Refusal::MembersSilent),
        (_, Some(refusal)) => match unheard_of(set, observed) {
            Some(pods) => Step::Wait(Waiting::Joining(pods)),
            None => Step::Refuse(refusal),
        },
    }
}

/// Of a cluster whose id is not known: the pods that have not answered, if all that have agree.
fn unheard_of(set: &Set, observed: &Observed) -> Option<Vec<Ordinal>> {
    let heard = &observed.strangers;
    let first = heard.first()?;
    let agree = heard.iter().all(|pod| pod.cluster == first.cluster);
    let answers = |ordinal: &Ordinal| heard.iter().any(|pod| pod.ordinal == *ordinal);
    let silent = (0..set.replicas).filter(|ordinal| !answers(ordinal));
    agree.then(|| silent.collect())
}

/// A pod whose node is of another cluster.
fn foreign(observed: &Observed) -> Option<Refusal> {
    let stranger = observed.strangers.first()?;
    Some(Refusal::ForeignAnswer {
        stranger: stranger.clone(),
        pinned: observed.identity.id().cloned(),
    })
}

/// A pod that is not made, or does not start, and why.
fn stuck(observed: &Observed) -> Option<Refusal> {
    let set = observed.set.as_ref();
    if let Some(refusal) = set.and_then(|set| roll::held_back(set, observed)) {
        return Some(refusal);
    }
    let mut uncreated = observed.uncreated.iter();
    let missed = uncreated.find(|(_, pod)| pod.missed >= STUCK_AFTER);
    if let Some((ordinal, pod)) = missed {
        return Some(Refusal::PodNotCreated {
            ordinal: *ordinal,
            why: pod.why.clone(),
        });
    }
    let mut troubled = observed
        .pods
        .iter()
        .filter(|(_, pod)| pod.troubled >= STUCK_AFTER);
    troubled.find_map(|(ordinal, pod)| match &pod.phase {
        PodPhase::Stuck(why) | PodPhase::Unschedulable(why) => Some(Refusal::PodStuck {
            ordinal: *ordinal,
            why: why.clone(),
        }),
        PodPhase::Ready | PodPhase::Impaired(_) | PodPhase::NotReady | PodPhase::Terminating => {
            None
        }
    })
}

/// A pod whose node serves, and something else in it does not.
fn impaired(observed: &Observed) -> Option<Refusal> {
    observed.pods.iter().find_map(|(ordinal, pod)| {
        let PodPhase::Impaired(why) = &pod.phase else {
            return None;
        };
        Some(Refusal::PodStuck {
            ordinal: *ordinal,
            why: why.clone(),
        })
    })
}

/// The pods that should serve and do not.
fn not_serving(set: &Set, observed: &Observed) -> Vec<Ordinal> {
    let serves = |ordinal: &Ordinal| {
        let pod = observed.pods.get(ordinal);
        pod.is_some_and(|pod| pod.phase.serves())
    };
    (0..set.replicas)
        .filter(|ordinal| !serves(ordinal))
        .collect()
}

impl Situation<'_> {
    /// What to do next, by urgency.
    fn next(&self) -> Plan {
        if let Some(plan) = self.include_members() {
            return plan;
        }
        let begun = self
            .without_majority()
            .or_else(|| self.keep_volume())
            .or_else(|| self.repair())
            .or_else(|| self.finish_shrink());
        if let Some(step) = begun {
            return self.as_large(self.leaving(), step);
        }
        // Without a resize, no drain of a scale-down is under way any more.
        self.resize()
            .unwrap_or_else(|| self.as_large(None, self.maintain()))
    }

    /// The pod whose member is being emptied, as long as that is the same member: a drain of one that takes
    /// its place is not ours.
    fn leaving(&self) -> Option<Ordinal> {
        let ordinal = self.set.leaving?;
        let members = self.members.nodes.values();
        let mut named = members.filter(|member| member.ordinal == Some(ordinal));
        let member = named.next()?;
        (named.next().is_none() && member.lifecycle != Lifecycle::Lost).then_some(ordinal)
    }

    /// Some shard has no majority: nothing may be changed, except by a person.
    fn without_majority(&self) -> Option<Step> {
        let lost = self
            .members
            .shards
            .iter()
            .filter(|shard| !self.members.has_majority(shard));
        let shards: Vec<u32> = lost.map(|shard| shard.id).collect();
        let first = *shards.first()?;
        let named = |is_reachable: bool| -> Vec<String> {
            let members = self.members.nodes.values();
            members
                .filter(|member| member.is_reachable == is_reachable)
                .map(|member| member.name.clone())
                .collect()
        };
        let nodes = named(false);
        // Everybody answers, so the shard's voters are not known yet, as at the first start.
        if nodes.is_empty() {
            return Some(Step::Wait(Waiting::CatchingUp(first)));
        }
        Some(Step::Refuse(Refusal::QuorumLost {
            shards,
            nodes,
            left: named(true),
        }))
    }

    /// The first shard that would have no majority without a member.
    fn endangered_by(&self, node: u64) -> Option<u32> {
        let mut concerned = self
            .members
            .shards
            .iter()
            .filter(|shard| shard.is_voter(node));
        concerned
            .find(|shard| !self.members.survives_without(shard, node))
            .map(|shard| shard.id)
    }

    /// The same number of nodes: are all there, and as they should be?
    fn maintain(&self) -> Step {
        let pods = self.set.replicas.max(self.desired.nodes);
        let theirs = volumes::foreign(self.observed, ..pods);
        let theirs = theirs
            .or_else(|| foreign(self.observed))
            .or_else(|| self.left_out());
        if let Some(step) = self.absent() {
            return match (step, theirs) {
                (Step::Wait(_), Some(refusal)) => Step::Refuse(refusal),
                (step, _) => step,
            };
        }
        self.hold
            .clone()
            .or_else(|| self.recreate_set())
            .or_else(|| self.replace_volume())
            .or_else(|| self.roll_serving())
            .or_else(|| impaired(self.observed).map(Step::Refuse))
            .or_else(|| theirs.map(Step::Refuse))
            .or_else(|| expand::refused(self.desired, self.observed).map(Step::Refuse))
            .unwrap_or_else(|| self.balanced())
    }

    /// A pod that has the volume of another cluster, on a machine that is away: as after a recovery without it.
    fn left_out(&self) -> Option<Refusal> {
        let mut pods = self.observed.pods.iter();
        pods.find_map(|(ordinal, pod)| {
            let is_silent = pod.away.is_some() && self.members.lacks(*ordinal);
            let refusal = is_silent.then(|| volumes::anothers(self.observed, *ordinal));
            refusal.flatten()
        })
    }

    /// Who is not there.
    fn absent(&self) -> Option<Step> {
        let missing = not_serving(self.set, self.observed);
        if !missing.is_empty() {
            return Some(match stuck(self.observed) {
                Some(refusal) => Step::Refuse(refusal),
                None => Step::Wait(Waiting::PodsStarting(missing)),
            });
        }
        let serves = |ordinal: &Ordinal| {
            let member = self.members.of(*ordinal);
            member.is_some_and(|(_, member)| member.is_reachable && member.is_ready)
        };
        let joining: Vec<Ordinal> = (0..self.set.replicas)
            .filter(|ordinal| !serves(ordinal))
            .collect();
        (!joining.is_empty()).then_some(Step::Wait(Waiting::Joining(joining)))
    }

    fn balanced(&self) -> Step {
        if !self.members.is_settled {
            return Step::Wait(Waiting::Balancing(self.members.obstacles.clone()));
        }
        let whole = self
            .members
            .shards
            .iter()
            .find(|shard| !self.members.is_whole(shard));
        match whole {
            Some(shard) => Step::Wait(Waiting::CatchingUp(shard.id)),
            None => self.raise_version().unwrap_or(Step::Done),
        }
    }
}

#[cfg(test)]
mod tests;
