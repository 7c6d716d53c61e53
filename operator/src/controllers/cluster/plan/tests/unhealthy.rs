//! Nodes that run and are unhealthy, and clusters whose pods are all unready.

use std::time::Duration;

use super::world::{Event, Template, World};
use crate::controllers::cluster::{
    observed::{ClusterVersion, Member, Members, Observed, PodPhase, Problem, ProblemKind},
    plan::{Action, Desired, Refusal, STUCK_AFTER, Step, Waiting, plan},
};

/// Three pods that were as wanted, and what a test makes of them.
struct Case {
    desired: Desired,
    observed: Observed,
}

impl Case {
    fn outdated(ordinals: &[u32]) -> Self {
        let world = World::running(3);
        let mut observed = world.observe();
        for ordinal in ordinals {
            observed.pods.get_mut(ordinal).unwrap().revision = "old".to_owned();
        }
        let desired = world.desired;
        Self { desired, observed }
    }

    fn members(&mut self) -> &mut Members {
        self.observed.members.as_mut().unwrap()
    }

    fn id(&mut self, ordinal: u32) -> u64 {
        self.members().of(ordinal).unwrap().0
    }

    fn member(&mut self, ordinal: u32) -> &mut Member {
        let id = self.id(ordinal);
        self.members().nodes.get_mut(&id).unwrap()
    }

    fn report(&mut self, ordinal: u32, kind: ProblemKind) {
        let message = String::new();
        self.member(ordinal).problems = vec![Problem { kind, message }];
    }

    fn turn_unready(&mut self, ordinal: u32, kind: ProblemKind) {
        self.report(ordinal, kind);
        self.member(ordinal).is_ready = false;
        self.observed.pods.get_mut(&ordinal).unwrap().phase = PodPhase::NotReady;
    }

    fn lag(&mut self, ordinal: u32) {
        let id = self.id(ordinal);
        let shards = self.members().shards.iter_mut();
        let replicas = shards.flat_map(|shard| &mut shard.replicas);
        for replica in replicas.filter(|replica| replica.node == id) {
            replica.lag = u64::MAX;
        }
    }

    fn update(&mut self, ordinal: u32) {
        let revision = self.observed.set.as_ref().unwrap().revision.clone();
        self.observed.pods.get_mut(&ordinal).unwrap().revision = revision;
    }

    fn step(&self) -> Step {
        plan(&self.desired, &self.observed).step
    }

    /// The pod that the plan takes away.
    fn stopped(&self) -> Option<u32> {
        let Step::Act(Action::RestartPod { ordinal, .. } | Action::ReleasePod { ordinal, .. }) =
            self.step()
        else {
            return None;
        };
        Some(ordinal)
    }
}

#[test]
fn a_roll_begins_with_the_unhealthy_node_and_ends_although_it_stays_so() {
    let mut world = World::running(3);
    // Pod 0 leads every shard of this world, so it would come last.
    world.happen(Event::SlowDisk(0));
    world.happen(Event::NewTemplate(Template::Good));
    let mut restarted = Vec::new();
    for _ in 0..30 {
        world.tick();
        if let Step::Act(Action::RestartPod { ordinal, .. }) = world.last.as_ref().unwrap().step {
            restarted.push(ordinal);
        }
    }
    assert_eq!(restarted, [0, 2, 1]);
    world.assert_as_wanted();
}

/// Its lag closes the disruption budget.
#[test]
fn a_slow_node_that_never_catches_up_is_restarted_and_the_others_are_not() {
    let mut case = Case::outdated(&[0, 1, 2]);
    case.report(1, ProblemKind::DiskSlow);
    case.lag(1);
    let step = case.step();
    let is_deleted = matches!(
        step,
        Step::Act(Action::RestartPod {
            ordinal: 1,
            asks_budget: false,
            ..
        })
    );
    assert!(is_deleted, "{step:?}");
    case.update(1);
    assert_eq!(case.step(), Step::Wait(Waiting::CatchingUp(0)));
}

#[test]
fn the_last_healthy_node_is_not_restarted() {
    let mut case = Case::outdated(&[0]);
    case.report(1, ProblemKind::DiskLow);
    case.report(2, ProblemKind::MemoryLow);
    let refusal = Refusal::LastHealthyNode {
        name: "demo-0".to_owned(),
        shard: 0,
        unhealthy: vec!["demo-1".to_owned(), "demo-2".to_owned()],
    };
    assert_eq!(case.step(), Step::Refuse(refusal));
    case.desired.skips_checks = true;
    assert_eq!(case.stopped(), Some(0));
    // If all are short of memory, the roll may be what brings more.
    case.desired.skips_checks = false;
    case.report(0, ProblemKind::MemoryLow);
    assert_eq!(case.stopped(), Some(0));
}

#[test]
fn a_stalled_node_counts_for_no_majority() {
    let mut case = Case::outdated(&[0, 1, 2]);
    case.turn_unready(1, ProblemKind::DiskStalled);
    assert_eq!(case.members().evictable(), 0);
    assert_eq!(case.stopped(), Some(1));
    case.update(1);
    // Pod 2 votes, although a failed probe has made it unready.
    case.observed.pods.get_mut(&2).unwrap().phase = PodPhase::NotReady;
    case.observed.steady = STUCK_AFTER;
    assert_eq!(case.stopped(), None);
}

#[test]
fn the_ends_of_a_cut_link_are_restarted_and_the_node_between_them_is_not() {
    let mut case = Case::outdated(&[0, 1, 2]);
    let (one, other) = (case.id(0), case.id(1));
    case.members().unheard = vec![(one, other), (other, one)];
    for ordinal in [1, 0] {
        case.report(ordinal, ProblemKind::PeerUnreachable);
    }
    for ordinal in [1, 0] {
        assert_eq!(case.stopped(), Some(ordinal));
        case.update(ordinal);
    }
    assert_eq!(case.step().reason(), "NodesConnecting");
}

#[test]
fn a_cluster_whose_pods_are_all_unready_is_rolled_one_pod_at_a_time() {
    for kind in [
        ProblemKind::DiskStalled,
        ProblemKind::Damage,
        ProblemKind::PeerUnreachable,
    ] {
        let mut case = Case::outdated(&[0, 1, 2]);
        for ordinal in 0..3 {
            case.turn_unready(ordinal, kind);
            case.lag(ordinal);
            // The operator has the view of pod 0.
            case.member(ordinal).is_reachable =
                kind != ProblemKind::PeerUnreachable || ordinal == 0;
        }
        assert_eq!(case.stopped(), None, "{kind:?} may pass by itself");
        case.observed.steady = STUCK_AFTER;
        for ordinal in 0..3 {
            assert_eq!(case.stopped(), Some(ordinal), "{kind:?}");
            case.update(ordinal);
            let running = case.member(ordinal).clone();
            let starting = case.member(ordinal);
            (starting.is_reachable, starting.problems) = (false, Vec::new());
            assert_eq!(case.stopped(), None, "{kind:?} after pod {ordinal}");
            *case.member(ordinal) = running;
        }
    }
}

#[test]
fn a_cluster_whose_pods_are_all_unready_is_repaired_and_grows() {
    let mut case = Case::outdated(&[]);
    for ordinal in 0..3 {
        case.turn_unready(ordinal, ProblemKind::Damage);
    }
    case.desired.nodes = 5;
    assert_eq!(case.step(), Step::Act(Action::Resize { from: 3, to: 5 }));
    let lost = case.member(2);
    (lost.is_reachable, lost.problems) = (false, Vec::new());
    case.observed.pods.get_mut(&2).unwrap().away = Some(Duration::MAX);
    assert_eq!(case.step().reason(), "NodeDeclaredLost");
    case.desired.storage_bytes += 1;
    assert_eq!(case.step().reason(), "VolumesGrown");
}

/// The new release may be the cause, and a raised version rules out going back.
#[test]
fn damage_holds_the_cluster_version_and_a_full_disk_does_not() {
    let mut case = Case::outdated(&[]);
    let members = case.members();
    members.available_version = Some(ClusterVersion(members.version.0 + 1));
    case.report(1, ProblemKind::DiskLow);
    assert_eq!(case.step().reason(), "ClusterVersionRaised");
    case.report(1, ProblemKind::Damage);
    assert_eq!(
        case.step(),
        Step::Wait(Waiting::Repairing("demo-1".to_owned()))
    );
}
