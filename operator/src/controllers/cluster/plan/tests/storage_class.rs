//! Changes of the storage class.

use super::{Event, World};
use crate::controllers::cluster::{
    observed::{Lifecycle, Observed, PodPhase},
    plan::{STUCK_AFTER, needs_second_seed, plan},
};

fn moving() -> World {
    let mut world = World::running(3);
    world.happen(Event::SetClass(Some("fast")));
    world
}

fn strand(observed: &mut Observed, ordinal: u32, class: &str) {
    let claim = observed.claims.get_mut(&ordinal).unwrap();
    (claim.is_blank, claim.capacity_bytes, claim.cluster) = (true, 0, None);
    claim.class = Some(class.to_owned());
    let pod = observed.pods.get_mut(&ordinal).unwrap();
    (pod.phase, pod.troubled) = (PodPhase::Unschedulable("unbound".to_owned()), STUCK_AFTER);
}

#[test]
fn nodes_move_one_at_a_time_beside_an_extra_one() {
    let mut world = moving();
    let mut reasons = world.reasons(80);
    reasons.retain(|reason| !reason.starts_with("Node"));
    let mut expected = vec!["StatefulSetRecreated", "ScaledUp"];
    expected.extend(["ChangingStorageClass", "VolumeDiscarded"].repeat(3));
    expected.extend(["DrainStarted", "ScaledDown", "VolumeDiscarded"]);
    assert_eq!(reasons, expected);
    world.assert_as_wanted();
}

#[test]
fn the_change_can_be_taken_back_at_any_step() {
    for ticks in 0..40 {
        for class in [None, Some("standard"), Some("third")] {
            let mut world = moving();
            world.happen(Event::DieDiscarding);
            world.happen(Event::Ticks(ticks));
            world.happen(Event::SetClass(class));
            world.happen(Event::Ticks(100));
            world.assert_as_wanted();
            let nodes = world.observe().members.unwrap().nodes;
            assert!(
                nodes
                    .values()
                    .all(|node| node.lifecycle == Lifecycle::Active),
                "{ticks} {class:?}"
            );
        }
    }
}

#[test]
fn spelling_out_the_default_class_or_dropping_the_name_moves_nothing() {
    let mut world = World::running(3);
    for class in [Some("standard"), None] {
        world.happen(Event::SetClass(class));
        assert_eq!(world.reasons(20), ["StatefulSetRecreated"]);
    }
}

#[test]
fn a_class_without_volumes_drains_nobody_and_is_named() {
    let mut world = moving();
    assert!((0..20).any(|_| world.reasons(1) == ["ScaledUp"]));
    let mut observed = world.observe();
    strand(&mut observed, 3, "fast");
    let decided = plan(&world.desired, &observed);
    assert_eq!(decided.step.reason(), "PodStuck");
    assert!(
        decided
            .step_text()
            .contains("lists fast (spec.storage.storageClassName)")
    );
}

#[test]
fn a_claim_of_a_mistyped_class_is_replaced_unless_it_may_have_data() {
    for class in [None, Some("standard")] {
        let mut world = World::running(3);
        world.happen(Event::SetClass(class));
        world.happen(Event::Ticks(10));
        for (is_blank, is_restored, predates_set, expected) in [
            (true, false, true, "VolumeDiscarded"),
            (false, false, true, "PodStuck"),
            (true, true, true, "PodStuck"),
            (true, false, false, "PodStuck"),
        ] {
            let mut observed = world.observe();
            observed.members = None;
            strand(&mut observed, 0, "standrad");
            let claim = observed.claims.get_mut(&0).unwrap();
            (claim.is_blank, claim.predates_set) = (is_blank, predates_set);
            claim.cluster = observed.identity.id().filter(|_| is_restored).cloned();
            assert_eq!(plan(&world.desired, &observed).step.reason(), expected);
        }
    }
}

#[test]
fn a_restored_claim_moves_and_one_that_a_webhook_changed_stays() {
    let mut world = moving();
    world.happen(Event::Ticks(80));
    for (predates_set, expected) in [(true, "ScaledUp"), (false, "Done")] {
        let mut observed = world.observe();
        let claim = observed.claims.get_mut(&1).unwrap();
        (claim.class, claim.predates_set) = (Some("other".to_owned()), predates_set);
        assert_eq!(plan(&world.desired, &observed).step.reason(), expected);
    }
}

#[test]
fn the_only_initial_node_never_starts_empty_without_another() {
    let mut world = moving();
    let mut desired = world.desired.clone();
    desired.replication_factor = 1;
    let single_seed = |mut observed: Observed| {
        observed.set.as_mut().unwrap().has_second_seed = false;
        observed.pods.get_mut(&0).unwrap().has_second_seed = false;
        observed
    };
    assert!(!needs_second_seed(&desired, &single_seed(world.observe())));
    for _ in 0..3 {
        assert!((0..20).any(|_| world.reasons(1) == ["ChangingStorageClass"]));
    }
    world.happen(Event::DieDiscarding);
    assert!((0..20).any(|_| world.reasons(1) == ["VolumeDiscarded"]));
    let mut observed = single_seed(world.observe());
    observed.claims.get_mut(&0).unwrap().is_terminating = false;
    assert!(needs_second_seed(&desired, &observed));
    assert_eq!(plan(&desired, &observed).step.reason(), "TemplateUnseen");

    // The SyncCluster is deleted just after that claim, and created again over the others.
    let mut retained = Observed {
        claims: observed.claims,
        ..Observed::default()
    };
    retained.claims.remove(&0);
    assert!(needs_second_seed(&desired, &retained));
    assert!(!needs_second_seed(&desired, &Observed::default()));
}

#[test]
fn a_move_ends_although_the_extra_pod_shares_a_machine_and_another_is_lost() {
    for ticks in 0..60 {
        let mut world = World::running(7);
        // With the spare machine cordoned, pod 7 lands beside pod 0.
        world.happen(Event::Drain(7));
        world.happen(Event::SetClass(Some("fast")));
        world.happen(Event::Ticks(ticks));
        world.settle(true);
        world.assert_as_wanted();
    }
}
