//! Volumes whose claims somebody has deleted, or that are another's.

use std::time::Duration;

use super::world::{Event, World};
use crate::controllers::cluster::{
    identity::ClusterId,
    observed::{Observed, PodPhase},
    plan::{Action, Refusal, Step, plan},
};

fn terminating(ordinal: u32) -> Step {
    Step::Refuse(Refusal::VolumeTerminating { ordinal })
}

fn delete_claim(observed: &mut Observed, ordinal: u32) {
    observed.claims.get_mut(&ordinal).unwrap().is_terminating = true;
}

/// `kubectl delete pvc` by mistake, and a new image: the claim goes with its pod.
#[test]
fn the_only_copy_is_not_restarted_while_its_claim_is_being_deleted() {
    let mut world = World::running(3);
    world.desired.replication_factor = 1;
    let mut observed = world.observe();
    let members = observed.members.as_mut().unwrap();
    let first = *members.nodes.keys().next().unwrap();
    for shard in &mut members.shards {
        shard.replicas.retain(|replica| replica.node == first);
    }
    observed.pods.get_mut(&0).unwrap().revision = "old".to_owned();
    let restarts = plan(&world.desired, &observed).step;
    assert!(matches!(
        restarts,
        Step::Act(Action::RestartPod { ordinal: 0, .. })
    ));
    delete_claim(&mut observed, 0);
    assert_eq!(plan(&world.desired, &observed).step, terminating(0));
}

/// They do not start with this template, and their data is all there is.
#[test]
fn pods_that_serve_nobody_keep_claims_that_are_being_deleted() {
    let world = World::running(3);
    let mut observed = world.observe();
    observed.members = None;
    for pod in observed.pods.values_mut() {
        pod.phase = PodPhase::Stuck("ImagePullBackOff".to_owned());
        pod.revision = "old".to_owned();
    }
    for ordinal in 0..3 {
        delete_claim(&mut observed, ordinal);
    }
    assert_eq!(plan(&world.desired, &observed).step, terminating(0));
}

#[test]
fn a_cluster_whose_claims_are_being_deleted_is_not_stopped() {
    let mut world = World::running(3);
    world.happen(Event::DeleteClaim(1));
    world.happen(Event::Stop);
    world.happen(Event::Ticks(5));
    let last = world.last.as_ref().unwrap();
    assert_eq!((last.replicas, &last.step), (3, &terminating(1)));
    // Its user does what the refusal says.
    world.settle(false);
    world.happen(Event::Stop);
    world.happen(Event::Ticks(5));
    assert_eq!(world.last.as_ref().unwrap().replicas, 0);
    world.settle(false);
    world.assert_as_wanted();
}

/// The claim is deleted, and its pod is not: each would wait for the other for ever, as its machine says nothing.
#[test]
fn what_an_operator_began_to_discard_the_next_one_discards() {
    let lost = Event::LoseHost {
        host: 1,
        is_gone: false,
    };
    let mut world = World::running(3);
    world.happen(lost);
    world.happen(Event::DieDiscarding);
    let wanted = [
        "NodeDeclaredLost",
        "VolumeDiscarded",
        "VolumeDiscarded",
        "NodeRemoved",
    ];
    assert_eq!(world.reasons(40), wanted);
    world.assert_as_wanted();
}

/// As above, of a pod whose machine goes before it has joined.
#[test]
fn what_is_discarded_of_a_pod_that_never_joined_is_discarded_to_the_end() {
    let mut world = World::running(3);
    world.happen(Event::SetNodes(4));
    world.tick();
    world.happen(Event::LoseHost {
        host: 3,
        is_gone: false,
    });
    world.happen(Event::DieDiscarding);
    assert_eq!(world.reasons(40), ["VolumeDiscarded"; 2]);
    world.assert_as_wanted();
}

/// Its machine is dead: only a person deletes the claim, and the operator does the rest.
#[test]
fn a_volume_that_a_recovery_left_out_is_named_with_the_command() {
    let mut world = World::running(3);
    let mut observed = world.observe();
    let members = observed.members.as_mut().unwrap();
    members.nodes.retain(|_, member| member.ordinal != Some(2));
    let nodes = members.nodes.clone();
    for shard in &mut members.shards {
        shard
            .replicas
            .retain(|replica| nodes.contains_key(&replica.node));
    }
    observed.claims.get_mut(&2).unwrap().cluster = ClusterId::parse(&"0".repeat(32));
    for (replace_after, away) in [(None, 0), (Some(Duration::from_secs(60)), 100)] {
        world.desired.replace_after = replace_after;
        let pod = observed.pods.get_mut(&2).unwrap();
        (pod.phase, pod.away) = (PodPhase::Terminating, Some(Duration::from_secs(away)));
        let said = plan(&world.desired, &observed).step_text();
        assert!(said.contains("`kubectl delete pvc data-demo-2 "), "{said}");
    }
    delete_claim(&mut observed, 2);
    world.desired.replace_after = None;
    let step = plan(&world.desired, &observed).step;
    let is_finished = matches!(
        &step,
        Step::Act(Action::DiscardVolume {
            ordinal: 2,
            pod_uid: Some(_),
            ..
        })
    );
    assert!(is_finished, "{step:?}");
}

/// A StatefulSet gives a pod whatever claim has its name.
#[test]
fn no_pod_takes_the_volume_of_another_application() {
    let owner = "an application that labels it app=mysql".to_owned();
    let theirs = |ordinal| [(ordinal, owner.clone())].into();
    let refused = |ordinal| {
        let owner = owner.clone();
        Step::Refuse(Refusal::ForeignVolume { ordinal, owner })
    };
    let founded = World::new(3);
    let mut observed = founded.observe();
    observed.foreign_claims = theirs(2);
    let decided = plan(&founded.desired, &observed);
    assert_eq!((decided.replicas, decided.step), (0, refused(2)));

    let mut world = World::running(3);
    let mut observed = world.observe();
    observed.foreign_claims = theirs(3);
    assert_eq!(plan(&world.desired, &observed).step, Step::Done);
    world.happen(Event::SetNodes(5));
    let decided = plan(&world.desired, &observed);
    assert_eq!((decided.replicas, decided.step), (3, refused(3)));

    // Somebody has labelled one of ours as theirs: nothing is done with it, nor with its pod.
    observed.claims.remove(&1);
    observed.foreign_claims = theirs(1);
    observed.pods.get_mut(&1).unwrap().phase = PodPhase::NotReady;
    world.happen(Event::SetNodes(3));
    assert_eq!(plan(&world.desired, &observed).step, refused(1));
}

/// Its node is silent, so that only what was noted at the volume tells.
#[test]
fn the_volume_of_another_cluster_is_not_discarded_though_its_node_is_silent() {
    let mut world = World::running(4);
    world.happen(Event::SetNodes(3));
    let mut observed = world.observe();
    let other = ClusterId::parse(&"f".repeat(32)).unwrap();
    let refused = Step::Refuse(Refusal::VolumeLeftOut {
        ordinal: 3,
        claim: "data-demo-3".to_owned(),
        noted: other.clone(),
        pinned: observed.identity.id().unwrap().clone(),
    });
    observed.claims.get_mut(&3).unwrap().cluster = Some(other);
    let members = observed.members.as_mut().unwrap();
    members.nodes.retain(|_, member| member.ordinal != Some(3));
    assert_eq!(plan(&world.desired, &observed).step, refused);
    // The pod has gone already.
    observed.pods.remove(&3);
    let set = observed.set.as_mut().unwrap();
    (set.replicas, set.recorded) = (3, Some(3));
    assert_eq!(plan(&world.desired, &observed).step, refused);
}

#[test]
fn only_a_claim_that_never_had_data_is_replaced_for_its_size() {
    let world = World::running(3);
    let mut observed = world.observe();
    let pod = observed.pods.get_mut(&1).unwrap();
    pod.phase = PodPhase::Unschedulable("no volume".to_owned());
    pod.troubled = Duration::from_secs(60);
    observed.claims.get_mut(&1).unwrap().requested_bytes = 200 << 40;
    for is_blank in [false, true] {
        observed.claims.get_mut(&1).unwrap().is_blank = is_blank;
        let step = plan(&world.desired, &observed).step;
        let is_replaced = matches!(step, Step::Act(Action::DiscardVolume { ordinal: 1, .. }));
        assert_eq!(is_replaced, is_blank, "{step:?}");
    }
}
