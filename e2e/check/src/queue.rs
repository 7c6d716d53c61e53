//! Queues: a producer, consumers, three shards, and a leader that changes.
//!
//! The shards are the model's own code. What nodes and clients do around them is rewritten in small in [`world`].
//!
//! Invariant: shards change only through `Machine::apply`, and are judged by what producers and consumers were told.

mod action;
mod mistake;
mod property;
mod replica;
mod scenario;
mod world;

use stateright::{Model, Property};

use self::{action::Action, mistake::Mistake, replica::Memo, scenario::Scenario, world::World};
use crate::run::Subject;

/// A scenario that is explored.
#[derive(Clone)]
pub struct Queueing {
    scenario: Scenario,
    mistake: Option<Mistake>,
    memo: Memo,
}

impl Queueing {
    /// All scenarios, and all mistakes.
    #[must_use]
    pub fn all() -> Vec<Self> {
        Self::and_planted(&scenario::ALL)
    }

    /// The scenarios within smaller bounds, and all mistakes.
    #[must_use]
    pub fn small() -> Vec<Self> {
        Self::and_planted(&scenario::SMALL)
    }

    fn and_planted(sound: &[Scenario]) -> Vec<Self> {
        let sound = sound.iter().map(|scenario| (*scenario, None));
        let planted = scenario::PLANTED.map(|(mistake, scenario)| (scenario, Some(mistake)));
        let new = |(scenario, mistake)| Self {
            scenario,
            mistake,
            memo: Memo::default(),
        };
        sound.chain(planted).map(new).collect()
    }

    fn has(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }
}

impl Model for Queueing {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        World::new(self).into_iter().collect()
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        world.actions(self, actions);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        next.act(self, action)?;
        (next != *world).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let events = self.scenario.shows.iter().map(|event| event.property());
        property::invariants().into_iter().chain(events).collect()
    }
}

impl Subject for Queueing {
    fn name(&self) -> &'static str {
        self.scenario.name
    }

    fn about(&self) -> &'static str {
        self.scenario.about
    }

    fn planted(&self) -> Option<(String, &'static str)> {
        let mistake = self.mistake?;
        Some((format!("{mistake:?}"), mistake.breaks()))
    }
}
