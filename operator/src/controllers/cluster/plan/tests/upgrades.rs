//! Upgrades and rollbacks. The world fails any history in which a pod gets an image that cannot read its volume.

use std::time::Duration;

use super::world::{ABSENT, CURRENT, Event, FIRST, SECOND, Template, World};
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
    let mut world = World::running_image(SECOND);
    let expected = [&ROLL[..], &["ClusterVersionRaised"]].concat();
    assert_eq!(want(&mut world, CURRENT), expected);
    assert_eq!(world.version, Some(ClusterVersion(3)));
    world.assert_as_wanted();
    for old in [SECOND, FIRST] {
        assert_eq!(want(&mut world, old), NOTHING);
        assert_eq!(reason(&world), "IncompatibleImage");
    }
    let said = world.last.as_ref().unwrap().step_text();
    assert!(said.contains("is at version 3"), "{said}");
}

#[test]
fn a_held_version_allows_a_rollback() {
    let mut world = World::running_image(SECOND);
    world.happen(Event::HoldVersion(true));
    for image in [CURRENT, SECOND, CURRENT] {
        assert_eq!(want(&mut world, image), ROLL);
        world.assert_as_wanted();
    }
    world.happen(Event::HoldVersion(false));
    assert_eq!(world.reasons(5), ["ClusterVersionRaised"]);
}

#[test]
fn a_rollback_that_also_drops_the_hold_raises_nothing() {
    let mut world = World::running_image(SECOND);
    world.happen(Event::HoldVersion(true));
    want(&mut world, CURRENT);
    world.happen(Event::HoldVersion(false));
    assert_eq!(want(&mut world, SECOND), ROLL);
}

#[test]
fn the_last_pod_of_a_roll_serves_for_the_delay_before_the_version_is_raised() {
    let mut world = World::running_image(SECOND);
    world.happen(Event::HoldVersion(true));
    want(&mut world, CURRENT);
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
    let mut world = World::running_image(SECOND);
    world.happen(Event::HoldVersion(true));
    want(&mut world, CURRENT);
    world.happen(Event::SetImage(SECOND));
    while reason(&world) != "TemplateUnseen" {
        world.tick();
    }
    world.version = Some(ClusterVersion(3));
    assert_eq!(world.reasons(10), NOTHING);
    world.happen(Event::DeletePod(1));
    assert_eq!(world.images(), [CURRENT; 3]);
}

#[test]
fn a_refused_image_reaches_no_pod_by_any_path() {
    for (running, wanted, refusal) in [
        (FIRST, CURRENT, "FullStopRequired"),
        (FIRST, SECOND, "IncompatibleImage"),
        (CURRENT, SECOND, "IncompatibleImage"),
        (CURRENT, ABSENT, "ImageCheckFailed"),
    ] {
        let mut world = World::running_image(running);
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
        world.recreate();
        world.reasons(20);
        assert_eq!(world.images(), [running; 4]);
        assert_eq!(reason(&world), refusal);
    }
}

#[test]
fn the_first_release_is_upgraded_by_a_full_stop_once_that_is_allowed() {
    let mut world = World::running_image(FIRST);
    world.forget_records();
    assert_eq!(want(&mut world, CURRENT), NOTHING);
    world.happen(Event::AllowFullStop(true));
    let taken = world.reasons(20);
    assert_eq!(taken, ["FullStopStarted", "ClusterVersionRaised"]);
    world.assert_as_wanted();
}

#[test]
fn a_full_stop_waits_for_the_last_pod_and_can_be_called_off() {
    let mut world = World::running_image(FIRST);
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
        assert_eq!((decided.replicas, image), (0, Some(FIRST)));
    }
    world.happen(Event::AllowFullStop(false));
    world.reasons(5);
    assert_eq!(world.images(), [FIRST; 3]);
}

#[test]
fn a_full_stop_does_not_start_while_a_machine_is_away() {
    let mut world = World::running_image(FIRST);
    want(&mut world, CURRENT);
    let (host, is_gone) = (1, false);
    world.happen(Event::LoseHost { host, is_gone });
    world.happen(Event::AllowFullStop(true));
    let taken = world.reasons(40);
    let at = |reason| taken.iter().position(|one| *one == reason).unwrap();
    assert!(at("VolumeDiscarded") < at("FullStopStarted"), "{taken:?}");
    world.assert_as_wanted();
}

#[test]
fn volumes_of_older_operators_start_only_with_an_image_that_reads_them() {
    for (old, wanted, refusal) in [
        (FIRST, CURRENT, "FullStopRequired"),
        (FIRST, SECOND, "IncompatibleImage"),
        (SECOND, FIRST, "IncompatibleImage"),
    ] {
        let mut world = World::running_image(old);
        world.forget_records();
        world.recreate();
        want(&mut world, wanted);
        assert_eq!((reason(&world), world.images()), (refusal, vec![]));
        world.happen(Event::AllowFullStop(true));
        want(&mut world, CURRENT);
        world.assert_as_wanted();
    }
}

#[test]
fn a_pod_that_an_older_operator_has_stranded_waits_for_the_full_stop() {
    for wanted in [FIRST, SECOND, CURRENT] {
        let mut world = World::running_image(FIRST);
        world.strand(2);
        assert_eq!(want(&mut world, wanted), NOTHING);
        let said = world.last.as_ref().unwrap().step_text();
        assert!(said.starts_with("pod 2 was rolled into second"), "{said}");
        world.happen(Event::DeletePod(0));
        assert_eq!(world.images(), [FIRST, FIRST, SECOND]);
        world.happen(Event::AllowFullStop(true));
        want(&mut world, CURRENT);
        world.assert_as_wanted();
    }
}

#[test]
fn the_first_release_is_not_rolled_into_its_own_tag_after_that_has_moved() {
    let mut world = World::running_image(FIRST);
    want(&mut world, CURRENT);
    let moved = world.observe().releases.check.unwrap().result;
    assert!(matches!(moved, CheckResult::Found(_)));
    want(&mut world, FIRST);
    world.desired.nodes = 4;
    let mut observed = world.observe();
    observed.set.as_mut().unwrap().revision = "newer".to_owned();
    observed.releases.check = Some(ImageCheck {
        image: FIRST.to_owned(),
        is_stale: false,
        result: moved,
    });
    let decided = plan(&world.desired, &observed);
    let outcome = (decided.step.reason(), decided.replicas);
    assert_eq!(outcome, ("FullStopRequired", 3));
}

#[test]
fn the_first_release_does_not_start_without_what_its_spec_demands() {
    let mut world = World::new(3);
    world.desired.beyond_first_release = Some("spec.encryption");
    want(&mut world, FIRST);
    assert_eq!(
        (reason(&world), world.images()),
        ("IncompatibleImage", vec![])
    );
}

#[test]
fn a_stopped_cluster_is_not_committed_to_a_migration() {
    let mut world = World::running_image(FIRST);
    world.desired.state = RunState::Stopped;
    world.happen(Event::AllowFullStop(true));
    want(&mut world, CURRENT);
    world.happen(Event::Run);
    want(&mut world, FIRST);
    world.assert_as_wanted();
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
    let mut world = World::running_image(FIRST);
    want(&mut world, CURRENT);
    world.happen(Event::AllowFullStop(true));
    world.happen(Event::DenyPods(true));
    world.reasons(5);
    let mut observed = world.observe();
    SECOND.clone_into(&mut world.desired.image);
    observed.releases.check = Some(ImageCheck {
        image: SECOND.to_owned(),
        is_stale: false,
        result: CheckResult::Found(Support::only(ClusterVersion::SECOND)),
    });
    let image = plan(&world.desired, &observed).release.image;
    assert_eq!(image.as_deref(), Some(CURRENT));
}

#[test]
fn a_stopped_cluster_that_was_scaled_by_hand_starts_with_all_its_members() {
    for (nodes, by_hand) in [(3, 1), (3, 2), (5, 2), (5, 4)] {
        let mut world = World::running_image(FIRST);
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

#[test]
fn a_full_stop_that_waits_for_a_machine_recreates_the_pods_that_its_repair_needs() {
    let mut world = World::running_image(FIRST);
    world.happen(Event::NewTemplate(Template::Good));
    world.reasons(20);
    let (host, is_gone) = (0, false);
    world.happen(Event::LoseHost { host, is_gone });
    // The running pods' template goes bad, as when a Secret is deleted, and the spec gets a new one.
    world.happen(Event::RevertTemplate);
    world.happen(Event::NewTemplate(Template::Bad));
    world.happen(Event::NewTemplate(Template::Good));
    world.happen(Event::SetImage(CURRENT));
    world.happen(Event::AllowFullStop(true));
    world.reasons(60);
    world.assert_as_wanted();
}
