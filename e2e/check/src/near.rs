//! A near cache under its agent.
//!
//! The line, the link and the lender are the model's own code. The home answers at once and takes the key back at the
//! first moment that it may; [`crate::cache`] explores the real one.
//!
//! Invariant: every action but a delivery has a budget, so there are finitely many states.

mod world;

use stateright::{Model, Property};

pub use self::world::{Action, World};
use crate::run::Subject;

const INSIDE: &str = "a copy is read only while the home honours its agent's line";
const LATEST: &str = "a copy that can be read is the latest";

/// A mistake of the agent's, around the lender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Mistake {
    /// It renews a child without regard to its own lease.
    ChildOutlivesParent,
    /// It begins its next lease while copies of the last one are out.
    LeavesCopiesOut,
    /// It takes a copy to be back as soon as it has recalled it.
    TrustsRecall,
}

/// See the module.
#[derive(Clone, Debug)]
pub struct NearCache {
    /// How many writes, recalls, evictions and lost connections there may be together.
    upsets: u8,
    mistake: Option<Mistake>,
}

impl NearCache {
    /// The sound setting within small bounds, and all mistakes.
    #[must_use]
    pub fn small() -> Vec<Self> {
        Self::with(1)
    }

    /// The sound setting, and all mistakes.
    #[must_use]
    pub fn all() -> Vec<Self> {
        Self::with(2)
    }

    fn with(upsets: u8) -> Vec<Self> {
        let mistakes = [
            None,
            Some(Mistake::ChildOutlivesParent),
            Some(Mistake::LeavesCopiesOut),
            Some(Mistake::TrustsRecall),
        ];
        mistakes.map(|mistake| Self { upsets, mistake }).to_vec()
    }
}

impl Model for NearCache {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        World::new(self).into_iter().collect()
    }

    fn actions(&self, _: &World, actions: &mut Vec<Action>) {
        actions.extend(Action::ALL);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        world.next(action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(INSIDE, |_, world: &World| {
                world.readable().is_none() || world.is_honoured()
            }),
            Property::always(LATEST, |_, world: &World| {
                world
                    .readable()
                    .is_none_or(|copy| copy == world.committed())
            }),
            Property::sometimes("a child reads what its agent wrote", |_, world: &World| {
                world.readable().is_some_and(|copy| copy.sequence > 0)
            }),
        ]
    }
}

impl Subject for NearCache {
    fn name(&self) -> &'static str {
        "cache_near"
    }

    fn about(&self) -> &'static str {
        "a slow near cache, whose agent writes, yields, evicts and loses its lease"
    }

    fn planted(&self) -> Option<(String, &'static str)> {
        let mistake = self.mistake?;
        let breaks = match mistake {
            Mistake::ChildOutlivesParent | Mistake::LeavesCopiesOut => INSIDE,
            Mistake::TrustsRecall => LATEST,
        };
        Some((format!("{mistake:?}"), breaks))
    }
}
