//! Upgrades and rollbacks. The world fails any history in which a pod gets an image that cannot read its volume.

use std::time::Duration;

use super::world::{ABSENT, CURRENT, Event, NEXT, OLD, Template, World};
use crate::controllers::cluster::{
    observed::{CheckResult, ClusterVersion, ImageCheck, PodPhase, Support},
    plan::{CheckOrder, RunState, plan},
};

const ROLL: [&str; 3] = ["PodRestarted"; 3];
const NOTHING: [&str; 0] = [];

fn reason(world: &World) -> &'static str {
    world.last.as_ref().unwrap().step.reason()
}

/// Asks for an image, and gives the reasons of what is done.
fn want(world: &mut World, image: &'static str) -> Vec<&'static str> {
    world.happen(Event::SetImage(image));
    world.reasons(20)
}

#[test]
fn the_version_is_raised_after_a_complete_roll_and_then_a_rollback_is_refused() {
    let mut world = World::running_image(CURRENT);
    let expected = [&ROLL[..], &["ClusterVersionRaised"]].concat();
    assert_eq!(want(&mut world, NEXT), expected);
    assert_eq!(world.version, Some(ClusterVersion(7)));
    world.assert_as_wanted();
    for old in [CURRENT, OLD] {
        assert_eq!(want(&mut world, old), NOTHING);
        assert_eq!(reason(&world), "IncompatibleImage");
    }
    let said = world.last.as_ref().unwrap().step_text();
    assert!(said.contains("is at version 7"), "{said}");
}

#[test]
fn a_held_version_allows_a_rollback() {
    let mut world = World::running_image(CURRENT);
    world.happen(Event::HoldVersion(true));
    for image in [NEXT, CURRENT, NEXT] {
        assert_eq!(want(&mut world, image), ROLL);
        world.assert_as_wanted();
    }
    world.happen(Event::HoldVersion(false));
    assert_eq!(world.reasons(5), ["ClusterVersionRaised"]);
}

#[test]
fn a_rollback_that_also_drops_the_hold_raises_nothing() {
    let mut world = World::running_image(CURRENT);
    world.happen(Event::HoldVersion(true));
    want(&mut world, NEXT);
    world.happen(Event::HoldVersion(false));
    assert_eq!(want(&mut world, CURRENT), ROLL);
}

#[test]
fn the_last_pod_of_a_roll_serves_for_the_delay_before_the_version_is_raised() {
    let mut world = World::running_image(CURRENT);
    world.happen(Event::HoldVersion(true));
    want(&mut world, NEXT);
    world.happen(Event::HoldVersion(false));
    world.desired.roll_delay = Duration::from_secs(60);
    let mut observed = world.observe();
    assert_eq!(
        plan(&world.desired, &observed).step.reason(),
        "RolloutDelay"
    );
    observed.steady = world.desired.roll_delay;
    let step = plan(&world.desired, &observed).step;
    assert_eq!(step.reason(), "ClusterVersionRaised");
}

#[test]
fn a_rollback_ends_if_somebody_raises_the_version_before_its_first_pod() {
    let mut world = World::running_image(CURRENT);
    world.happen(Event::HoldVersion(true));
    want(&mut world, NEXT);
    world.happen(Event::SetImage(CURRENT));
    while reason(&world) != "TemplateUnseen" {
        world.tick();
    }
    world.version = Some(ClusterVersion(7));
    assert_eq!(world.reasons(10), NOTHING);
    world.happen(Event::DeletePod(1));
    assert_eq!(world.images(), [NEXT; 3]);
}

#[test]
fn a_refused_image_reaches_no_pod_by_any_path() {
    for (running, wanted, refusal) in [
        (OLD, CURRENT, "FullStopRequired"),
        (OLD, OLD, "FullStopRequired"),
        (OLD, ABSENT, "ImageCheckFailed"),
        (NEXT, CURRENT, "IncompatibleImage"),
        (CURRENT, ABSENT, "ImageCheckFailed"),
    ] {
        let mut world = if running == OLD {
            World::outdated()
        } else {
            World::running_image(running)
        };
        world.happen(Event::SetImage(wanted));
        for event in [
            Event::DeletePod(0),
            Event::SetNodes(4),
            Event::LoseVolume(1),
            Event::NewTemplate(Template::Good),
            Event::GrowStorage(1),
            Event::Stop,
            Event::Run,
        ] {
            world.happen(event);
            assert!(!world.reasons(20).contains(&"PodRestarted"));
        }
        assert_eq!(world.images(), [running; 4]);
        assert_eq!(reason(&world), refusal);
    }
}

#[test]
fn an_outdated_cluster_is_upgraded_by_a_full_stop_once_that_is_allowed() {
    let mut world = World::outdated();
    world.forget_records();
    assert_eq!(want(&mut world, CURRENT), NOTHING);
    world.happen(Event::AllowFullStop(true));
    assert_eq!(world.reasons(20), ["FullStopStarted"]);
    world.assert_as_wanted();
}

#[test]
fn a_pinned_old_image_is_not_stopped_and_its_owner_is_told_to_unpin_it() {
    let mut world = World::outdated();
    world.happen(Event::AllowFullStop(true));
    assert_eq!(want(&mut world, OLD), NOTHING);
    let said = world.last.as_ref().unwrap().step_text();
    assert!(said.contains("remove spec.image"), "{said}");
    assert_eq!(want(&mut world, CURRENT), ["FullStopStarted"]);
    world.assert_as_wanted();
}

#[test]
fn no_cluster_is_created_with_an_old_image() {
    let mut world = World::new(3);
    want(&mut world, OLD);
    assert_eq!(
        (reason(&world), world.images()),
        ("IncompatibleImage", vec![])
    );
}

#[test]
fn old_pods_without_a_set_run_on_until_the_full_stop() {
    let mut world = World::outdated();
    world.orphan_pods();
    want(&mut world, CURRENT);
    assert_eq!(
        (reason(&world), world.images()),
        ("FullStopRequired", vec![OLD; 3])
    );
    world.happen(Event::AllowFullStop(true));
    world.reasons(20);
    world.assert_as_wanted();
}

#[test]
fn a_machine_that_is_lost_during_the_full_stop_does_not_keep_the_cluster_down() {
    let mut world = World::outdated();
    want(&mut world, CURRENT);
    // Kubernetes notices the loss only after the operator has looked.
    let before = world.observe();
    let (host, is_gone) = (1, false);
    world.happen(Event::LoseHost { host, is_gone });
    world.happen(Event::AllowFullStop(true));
    world.apply(&plan(&world.desired, &before));
    assert_eq!(world.images(), [OLD]);
    world.reasons(3);
    assert_eq!(world.images(), [CURRENT, OLD, CURRENT]);
    world.reasons(40);
    world.assert_as_wanted();
}

#[test]
fn a_full_stop_waits_for_the_last_pod_and_can_be_called_off() {
    let mut world = World::outdated();
    want(&mut world, CURRENT);
    let pod = world.observe().pods.remove(&2).unwrap();
    world.happen(Event::AllowFullStop(true));
    assert_eq!(world.reasons(1), ["FullStopStarted"]);
    let mut slow = world.observe();
    slow.pods.entry(2).or_insert(pod).phase = PodPhase::Terminating;
    let mut unseen = world.observe();
    unseen.set.as_mut().unwrap().is_current = false;
    let mut edited = world.observe();
    edited.releases.check = None;
    for observed in [slow, unseen, edited] {
        let decided = plan(&world.desired, &observed);
        let image = decided.release.image.as_deref();
        assert_eq!((decided.replicas, image), (0, Some(OLD)));
    }
    world.happen(Event::AllowFullStop(false));
    world.reasons(5);
    assert_eq!(world.images(), [OLD; 3]);
}

#[test]
fn a_full_stop_does_not_start_while_a_machine_is_away() {
    let mut world = World::outdated();
    want(&mut world, CURRENT);
    let (host, is_gone) = (1, false);
    world.happen(Event::LoseHost { host, is_gone });
    world.happen(Event::AllowFullStop(true));
    world.reasons(3);
    assert_eq!(reason(&world), "FullStopPostponed");
    let taken = world.reasons(40);
    let at = |reason| taken.iter().position(|one| *one == reason).unwrap();
    assert!(at("VolumeDiscarded") < at("FullStopStarted"), "{taken:?}");
    world.assert_as_wanted();
}

#[test]
fn outdated_volumes_start_only_when_their_migration_is_allowed() {
    for wanted in [OLD, CURRENT] {
        let mut world = World::outdated();
        world.recreate();
        want(&mut world, wanted);
        assert_eq!(
            (reason(&world), world.images()),
            ("FullStopRequired", vec![])
        );
        world.happen(Event::AllowFullStop(true));
        want(&mut world, CURRENT);
        world.assert_as_wanted();
    }
}

#[test]
fn an_outdated_cluster_gets_no_more_pods_after_its_tag_has_moved() {
    let mut world = World::outdated();
    want(&mut world, CURRENT);
    let moved = world.observe().releases.check.unwrap().result;
    assert!(matches!(moved, CheckResult::Found(_)));
    want(&mut world, OLD);
    world.desired.nodes = 4;
    let mut observed = world.observe();
    observed.set.as_mut().unwrap().revision = "newer".to_owned();
    observed.releases.check = Some(ImageCheck {
        image: OLD.to_owned(),
        is_stale: false,
        result: moved,
    });
    let decided = plan(&world.desired, &observed);
    let outcome = (decided.step.reason(), decided.replicas);
    assert_eq!(outcome, ("FullStopRequired", 3));
}

#[test]
fn a_stopped_cluster_is_not_committed_to_a_migration() {
    let mut world = World::outdated();
    world.desired.state = RunState::Stopped;
    world.happen(Event::AllowFullStop(true));
    want(&mut world, CURRENT);
    world.happen(Event::Run);
    want(&mut world, OLD);
    assert_eq!(world.images(), [OLD; 3]);
}

#[test]
fn a_settled_cluster_has_no_pod_that_checks_its_image() {
    let world = World::running_image(CURRENT);
    let order = world.last.as_ref().unwrap().release.check;
    let check = world.observe().releases.check;
    assert_eq!((order, check), (CheckOrder::Leave, None));
}

#[test]
fn an_unfinished_migration_is_not_left_to_an_image_that_cannot_finish_it() {
    let mut world = World::outdated();
    want(&mut world, CURRENT);
    world.happen(Event::AllowFullStop(true));
    world.happen(Event::DenyPods(true));
    world.reasons(5);
    let mut observed = world.observe();
    NEXT.clone_into(&mut world.desired.image);
    observed.releases.check = Some(ImageCheck {
        image: NEXT.to_owned(),
        is_stale: false,
        result: CheckResult::Found(Support {
            min: ClusterVersion(6),
            max: ClusterVersion(7),
            migrates_from: None,
        }),
    });
    let image = plan(&world.desired, &observed).release.image;
    assert_eq!(image.as_deref(), Some(CURRENT));
}

#[test]
fn a_stopped_cluster_that_was_scaled_by_hand_starts_with_all_its_members() {
    for (nodes, by_hand) in [(3, 1), (3, 2), (5, 2), (5, 4)] {
        let mut world = World::outdated();
        world.happen(Event::SetNodes(nodes));
        world.reasons(20);
        world.happen(Event::Stop);
        world.reasons(1);
        world.happen(Event::ScaleByHand(by_hand));
        world.happen(Event::SetImage(CURRENT));
        world.happen(Event::AllowFullStop(true));
        world.happen(Event::Run);
        let reasons = world.reasons(40);
        assert!(!reasons.contains(&"DrainStarted"), "{by_hand}: {reasons:?}");
        world.assert_as_wanted();
    }
}
