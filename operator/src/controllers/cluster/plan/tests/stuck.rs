//! Pods that do not start on existing machines, and manual changes.

use super::world::{Event, Template, World};
use crate::controllers::cluster::{
    observed::{Observed, PodPhase},
    plan::{Action, Refusal, Step, Waiting, plan},
};

/// A Secret that is missing, for one: its data is where it was, however long that takes.
#[test]
fn a_pod_that_is_being_created_is_no_lost_machine() {
    let mut world = World::running(3);
    world.happen(Event::NewTemplate(Template::Hangs));
    assert_eq!(world.reasons(100), ["PodRestarted"]);
    let waits = &world.last.as_ref().unwrap().step;
    assert_eq!(*waits, Step::Wait(Waiting::PodsStarting(vec![2])));
    world.happen(Event::NewTemplate(Template::Good));
    let taken = world.reasons(20);
    assert_eq!(taken, ["PodReleased", "PodRestarted", "PodRestarted"]);
    world.assert_as_wanted();
}

/// A sidecar without a readiness probe makes its pod ready at each of its starts.
#[test]
fn a_template_whose_pod_is_ready_between_two_crashes_goes_no_further() {
    let world = World::running(3);
    let reason = |restarting| {
        let mut observed = world.observe();
        observed.pods.get_mut(&1).unwrap().revision = "older".to_owned();
        observed.pods.get_mut(&restarting).unwrap().is_restarting = true;
        plan(&world.desired, &observed).step.reason()
    };
    assert_eq!(reason(2), "RolloutDelay");
    assert_eq!(reason(1), "PodRestarted");
}

#[test]
fn a_first_template_that_starts_nobody_is_corrected() {
    let mut world = World::new(3);
    world.happen(Event::NewTemplate(Template::Hangs));
    assert_eq!(world.reasons(20), [] as [&str; 0]);
    world.happen(Event::NewTemplate(Template::Good));
    let mut wanted = vec!["PodReleased"; 3];
    wanted.push("ClusterPinned");
    assert_eq!(world.reasons(20), wanted);
    world.assert_as_wanted();
}

/// The machine is there, and takes nothing new: what is on it is waited for.
#[test]
fn a_drained_machine_keeps_its_volumes() {
    let mut world = World::running(3);
    world.happen(Event::Drain(1));
    assert_eq!(world.reasons(100), [] as [&str; 0]);
    world.happen(Event::RestoreHosts);
    assert_eq!(world.reasons(10), [] as [&str; 0]);
    world.assert_as_wanted();
}

#[test]
fn a_machine_whose_node_is_gone_is_replaced() {
    let mut world = World::running(3);
    world.happen(Event::LoseHost {
        host: 1,
        is_gone: true,
    });
    let wanted = ["NodeDeclaredLost", "VolumeDiscarded", "NodeRemoved"];
    assert_eq!(world.reasons(30), wanted);
    world.assert_as_wanted();
}

/// Their nodes serve all the while. Pods that were deleted meanwhile would all stop once the kubelets are back.
#[test]
fn pods_whose_kubelets_are_cut_off_are_not_released() {
    let mut world = World::running(3);
    world.happen(Event::CutKubelets);
    world.happen(Event::NewTemplate(Template::Good));
    assert_eq!(world.reasons(100), [] as [&str; 0]);
    world.happen(Event::RestoreHosts);
    assert_eq!(world.reasons(30), ["PodRestarted"; 3]);
    world.assert_as_wanted();
}

/// As above, where the operator cannot read which machines are away.
#[test]
fn a_pod_whose_node_answers_is_not_released_while_another_stops() {
    let world = World::running(3);
    let mut observed = world.observe();
    for pod in observed.pods.values_mut() {
        pod.phase = PodPhase::NotReady;
        pod.revision = "old".to_owned();
    }
    let releases = |observed: &Observed| {
        let step = plan(&world.desired, observed).step;
        matches!(step, Step::Act(Action::ReleasePod { .. }))
    };
    assert!(releases(&observed));
    observed.pods.get_mut(&0).unwrap().phase = PodPhase::Terminating;
    assert!(!releases(&observed));
}

/// A new operator has seen nothing, and counts anew.
#[test]
fn time_away_is_this_operators_own() {
    let mut world = World::running(3);
    world.happen(Event::LoseHost {
        host: 1,
        is_gone: false,
    });
    for _ in 0..20 {
        assert_eq!(world.reasons(4), [] as [&str; 0]);
        world.happen(Event::RestartOperator);
    }
    assert_eq!(world.reasons(10).first(), Some(&"NodeDeclaredLost"));
}

#[test]
fn a_set_scaled_down_by_hand_has_its_pods_back() {
    for by_hand in [0, 1, 4] {
        let mut world = World::running(5);
        world.happen(Event::ScaleByHand(by_hand));
        assert_eq!(world.reasons(20), ["ScaleUndone"], "{by_hand}");
        world.assert_as_wanted();
    }
}

#[test]
fn pods_that_were_added_by_hand_leave_in_order() {
    let mut world = World::running(3);
    world.happen(Event::ScaleByHand(4));
    world.happen(Event::Ticks(1));
    let wanted = [
        "DrainStarted",
        "ScaledDown",
        "VolumeDiscarded",
        "NodeRemoved",
    ];
    assert_eq!(world.reasons(30), wanted);
    world.assert_as_wanted();
}

/// Kubernetes keeps its pod until the machine is back, and all else would wait for that.
#[test]
fn a_machine_that_is_away_holds_up_no_scale_down() {
    let mut world = World::running(4);
    world.happen(Event::LoseHost {
        host: 3,
        is_gone: false,
    });
    world.happen(Event::SetNodes(3));
    let wanted = [
        "DrainStarted",
        "ScaledDown",
        "NodeDeclaredLost",
        "VolumeDiscarded",
        "NodeRemoved",
    ];
    assert_eq!(world.reasons(30), wanted);
    world.assert_as_wanted();
}

/// A node on a full disk does not become ready, so growing must not wait for it; nor for any answer, because all
/// disks may be full.
#[test]
fn full_disks_are_cured_by_larger_volumes() {
    let mut world = World::running(3);
    world.happen(Event::FillDisk(1));
    world.happen(Event::Ticks(30));
    world.happen(Event::GrowStorage(1));
    let mut silent = world.observe();
    silent.members = None;
    let step = plan(&world.desired, &silent).step;
    assert!(matches!(step, Step::Act(Action::GrowVolumes { .. })));
    let taken = world.reasons(20);
    assert_eq!(taken, ["VolumesGrown", "StatefulSetRecreated"]);
    world.assert_as_wanted();
}

#[test]
fn a_template_whose_sidecar_crashes_stops_at_one_pod() {
    let mut world = World::running(3);
    world.happen(Event::NewTemplate(Template::Sidecar));
    assert_eq!(world.reasons(30), ["PodRestarted"]);
    let step = &world.last.as_ref().unwrap().step;
    let is_refused = matches!(step, Step::Refuse(Refusal::PodStuck { ordinal: 2, .. }));
    assert!(is_refused, "{step:?}");
    world.happen(Event::RevertTemplate);
    assert_eq!(world.reasons(20), ["PodRestarted"]);
    world.assert_as_wanted();
}

/// They all serve, though none is ready: one after another, each only while the others serve.
#[test]
fn sidecars_that_crash_take_no_majority_with_them() {
    let mut world = World::new(3);
    world.happen(Event::NewTemplate(Template::Sidecar));
    world.happen(Event::Ticks(20));
    let impaired = world.observe();
    let mut pods = impaired.pods.values();
    assert!(pods.all(|pod| matches!(pod.phase, PodPhase::Impaired(_))));
    world.happen(Event::NewTemplate(Template::Good));
    world.happen(Event::Ticks(2));
    let step = &world.last.as_ref().unwrap().step;
    let Step::Act(Action::RestartPod { asks_budget, .. }) = step else {
        panic!("{step:?}");
    };
    assert!(!asks_budget);
    assert_eq!(world.reasons(20), ["PodRestarted"; 2]);
    world.assert_as_wanted();
}

/// The pod in a lost one's place is ready at once, and holds nothing yet.
#[test]
fn nobody_else_may_evict_until_a_replacement_has_its_replicas() {
    let mut world = World::running(3);
    let evictable = |world: &World| world.observe().members.unwrap().evictable();
    assert_eq!(evictable(&world), 1);
    world.happen(Event::LoseVolume(1));
    for _ in 0..50 {
        world.tick();
        let members = world.observe().members.unwrap();
        let mut shards = members.shards.iter();
        let is_whole = shards.all(|shard| members.is_whole(shard));
        assert_eq!(members.evictable() == 1, is_whole, "{members:#?}");
    }
    assert_eq!(evictable(&world), 1);
    world.assert_as_wanted();
}

/// Left out of a recovery, or restored from another cluster's snapshot: nothing is done by what it says, and
/// it is not ours to discard.
#[test]
fn a_volume_of_another_cluster_is_left_to_people() {
    for nodes in [4, 3] {
        let mut world = World::running(4);
        world.happen(Event::ForeignVolume(3));
        world.happen(Event::SetNodes(nodes));
        assert_eq!(world.reasons(100), [] as [&str; 0]);
        let step = &world.last.as_ref().unwrap().step;
        let Step::Refuse(Refusal::ForeignAnswer { stranger, .. }) = step else {
            panic!("{step:?}");
        };
        assert_eq!(stranger.ordinal, 3);
        // Its user deletes the claim and the pod.
        world.settle(false);
        world.assert_as_wanted();
    }
}

/// A storage class that does not expand: what else is to be done is done.
#[test]
fn growth_that_is_refused_stops_nothing_else() {
    let mut world = World::running(3);
    world.happen(Event::AllowGrowth(false));
    world.happen(Event::GrowStorage(1));
    world.happen(Event::LoseHost {
        host: 1,
        is_gone: true,
    });
    let wanted = [
        "VolumesGrown",
        "NodeDeclaredLost",
        "VolumeDiscarded",
        "NodeRemoved",
    ];
    assert_eq!(world.reasons(30), wanted);
    let step = &world.last.as_ref().unwrap().step;
    assert_eq!(step.reason(), "GrowthRefused");
    world.settle(false);
    world.assert_as_wanted();
}

/// A quota, pod security or a webhook: it is said, and not at once.
#[test]
fn pods_that_cannot_be_created_are_named() {
    let mut world = World::running(3);
    world.happen(Event::DenyPods(true));
    world.happen(Event::LoseVolume(1));
    let mut named = Vec::new();
    for _ in 0..20 {
        world.tick();
        named.push(world.last.as_ref().unwrap().step.reason());
    }
    assert_ne!(named[0], "PodNotCreated");
    assert_eq!(named[19], "PodNotCreated", "{named:?}");
    world.settle(false);
    world.assert_as_wanted();
}

#[test]
fn a_pod_whose_volume_is_away_is_not_blamed_on_the_spec() {
    let mut world = World::running(3);
    world.desired.replace_after = None;
    world.happen(Event::LoseHost {
        host: 1,
        is_gone: true,
    });
    world.happen(Event::Ticks(10));
    let last = world.last.as_ref().unwrap();
    let text = last.step_text();
    assert_eq!(last.step.reason(), "PodStuck", "{text}");
    assert!(text.contains("`kubectl delete pvc data-demo-1 "), "{text}");
    assert!(!text.contains("Correct the spec"), "{text}");
}
