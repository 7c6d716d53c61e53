//! From every state a resource comes to an end, and nothing goes that is not to go.

use proptest::prelude::*;

use super::*;

/// `fixed` never changes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Thing {
    fixed: u32,
    free: u32,
}

impl Definition for Thing {
    const CONTENTS: &'static str = "things";

    fn conflict(&self, found: &Self) -> Option<String> {
        (self.fixed != found.fixed).then(|| "fixed".to_owned())
    }
}

const fn thing(fixed: u32, free: u32) -> Thing {
    Thing { fixed, free }
}

/// Carries a step out. None if there was nothing to do.
fn carry_out(
    step: Step<Thing>,
    policy: DeletionPolicy,
    observed: &mut Observed<Thing>,
) -> Option<()> {
    match step {
        Step::Hold => {
            observed.is_held = true;
            return Some(());
        }
        Step::Release => {
            observed.is_held = false;
            return Some(());
        }
        Step::Refuse(_) | Step::Done => return None,
        Step::Create(_) | Step::Update { .. } | Step::Delete { .. } => {}
    }
    let Cluster::Answers(resource) = &mut observed.cluster else {
        panic!("{step:?} of nobody");
    };
    let expected = resource.as_ref().map(|resource| resource.revision);
    match step {
        Step::Create(definition) => {
            let stays = policy == DeletionPolicy::Retain;
            assert!(observed.is_held != stays, "it could be left behind");
            assert_eq!(*resource, None);
            *resource = Some(Resource {
                revision: 1,
                definition,
                manager: Manager::This,
                contents: 0,
            });
        }
        Step::Update {
            revision,
            definition,
        } => {
            assert_eq!(Some(revision), expected);
            let resource = resource.as_mut().unwrap();
            assert_eq!(resource.definition.fixed, definition.fixed);
            (resource.definition, resource.manager) = (definition, Manager::This);
            resource.revision += 1;
        }
        Step::Hold | Step::Release | Step::Delete { .. } | Step::Refuse(_) | Step::Done => {
            *resource = None;
        }
    }
    Some(())
}

fn observed() -> impl Strategy<Value = Observed<Thing>> {
    let manager = prop_oneof![
        Just(Manager::This),
        Just(Manager::Nobody),
        Just(Manager::Other("SyncQueue apps/other".to_owned())),
    ];
    let resource = (4_u32..=5, 1_u32..=2, manager, 0_u64..=1);
    let resource = resource.prop_map(|(fixed, free, manager, contents)| Resource {
        revision: 7,
        definition: thing(fixed, free),
        manager,
        contents,
    });
    let cluster = prop_oneof![
        1 => Just(Cluster::Gone),
        1 => Just(Cluster::Silent("nobody answers".to_owned())),
        9 => proptest::option::of(resource).prop_map(Cluster::Answers),
    ];
    (cluster, any::<bool>()).prop_map(|(cluster, is_held)| Observed { cluster, is_held })
}

fn wanted() -> impl Strategy<Value = (DeletionPolicy, Wanted<Thing>)> {
    let policy = prop_oneof![
        Just(DeletionPolicy::Retain),
        Just(DeletionPolicy::Delete),
        Just(DeletionPolicy::DeleteIfEmpty),
    ];
    (policy, any::<bool>()).prop_map(|(policy, is_gone)| {
        let wanted = if is_gone {
            let definition = Some(thing(4, 1));
            Wanted::Gone { definition, policy }
        } else {
            let definition = thing(4, 1);
            Wanted::Resource { definition, policy }
        };
        (policy, wanted)
    })
}

proptest! {
    #[test]
    fn every_state_comes_to_an_end_and_nothing_goes_unasked(
        (policy, wanted) in wanted(), before in observed(),
    ) {
        let mut observed = before.clone();
        let mut steps = 0;
        let end = loop {
            let step = plan(&wanted, &observed);
            if carry_out(step.clone(), policy, &mut observed).is_none() {
                break step;
            }
            steps += 1;
            prop_assert!(steps <= 3, "{:?}", step);
        };
        if matches!(wanted, Wanted::Resource { .. }) {
            prop_assert_eq!(observed.is_held, policy != DeletionPolicy::Retain);
        }
        let Cluster::Answers(resource) = &observed.cluster else {
            // An object whose cluster has gone goes, too; and so does one whose resource stays.
            let is_stuck = matches!(wanted, Wanted::Gone { .. }) && observed.is_held;
            let may_be = before.cluster != Cluster::Gone && policy != DeletionPolicy::Retain;
            prop_assert!(!is_stuck || may_be);
            return Ok(());
        };
        let Cluster::Answers(was) = &before.cluster else { unreachable!() };
        let is_others = was.as_ref().is_some_and(|was| matches!(was.manager, Manager::Other(_)));
        if is_others {
            prop_assert_eq!(resource, was);
        }
        match (&wanted, end) {
            (Wanted::Resource { definition, .. }, Step::Done) => {
                prop_assert_eq!(&resource.as_ref().unwrap().definition, definition);
            }
            (Wanted::Resource { .. }, Step::Refuse(refusal)) => {
                prop_assert!(is_others || matches!(refusal, Refusal::Conflict(_)));
                prop_assert_eq!(resource, was);
            }
            (Wanted::Gone { policy, .. }, Step::Done) => {
                prop_assert!(!observed.is_held);
                let is_deleted = resource.is_none() && was.is_some();
                // One that the object could never have is an earlier object's.
                let was_ours = was
                    .as_ref()
                    .is_some_and(|was| was.manager == Manager::This && was.definition.fixed == 4);
                let is_to_go = before.is_held && was_ours && *policy != DeletionPolicy::Retain;
                prop_assert_eq!(is_deleted, is_to_go);
            }
            (Wanted::Gone { policy, .. }, Step::Refuse(Refusal::NotEmpty { contents, .. })) => {
                prop_assert_eq!((*policy, contents), (DeletionPolicy::DeleteIfEmpty, 1));
                prop_assert_eq!(resource, was);
            }
            (_, step) => prop_assert!(false, "{:?}", step),
        }
    }
}
