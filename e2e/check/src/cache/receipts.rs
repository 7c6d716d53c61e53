//! The receipts that make a program take effect once, however often its node sends it.
//!
//! One slot sends programs that pop from a list, while somebody else pushes. The memory and its receipts are the model's
//! own code. The sender and the runner (`node/src/service/cache/program/runner.rs`) are rewritten in small.
//!
//! Invariant: programs, repeats, pushes and changes of leader have budgets, so there are finitely many states.

mod world;

use stateright::{Model, Property};

pub use self::world::{Action, Attempt, World};
use crate::run::Subject;

const ONCE: &str = "a program takes effect once";
const TRUE_REPLY: &str = "a reply says what its program has done, and that stays true";

/// A mistake of the sender's or the runner's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    /// A repeat has a new sequence number.
    RepeatsUnderNewId,
    /// The receipt is committed after the program's writes, so only the runner looks for an earlier one.
    StoresReceiptApart,
    /// A repeat that writes nothing stores no receipt.
    SkipsIdleRepeat,
}

/// See the module.
#[derive(Clone, Debug)]
pub struct Receipts {
    mistake: Option<Mistake>,
}

impl Receipts {
    /// The sound setting, and all mistakes.
    #[must_use]
    pub fn all() -> Vec<Self> {
        let mistakes = [
            None,
            Some(Mistake::RepeatsUnderNewId),
            Some(Mistake::StoresReceiptApart),
            Some(Mistake::SkipsIdleRepeat),
        ];
        mistakes.map(|mistake| Self { mistake }).to_vec()
    }

    fn has(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }
}

impl Model for Receipts {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        world.actions(actions);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        next.act(self, action)?;
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONCE, |_, world: &World| {
                world.programs.iter().all(|program| program.popped <= 1)
            }),
            Property::always(TRUE_REPLY, |_, world: &World| {
                let mut programs = world.programs.iter();
                programs.all(|it| it.reply.is_none_or(|reply| reply == it.popped))
            }),
            Property::sometimes("every program pops an element", |_, world: &World| {
                let mut programs = world.programs.iter();
                programs.all(|program| program.reply == Some(1))
            }),
            Property::sometimes("a repeat gets the stored reply", |_, world: &World| {
                world.has_used_receipt
            }),
        ]
    }
}

impl Subject for Receipts {
    fn name(&self) -> &'static str {
        "cache_receipts"
    }

    fn about(&self) -> &'static str {
        "programs are repeated and given up, their attempts overtake each other, and a leader loses its proposals"
    }

    fn planted(&self) -> Option<(String, &'static str)> {
        let mistake = self.mistake?;
        let breaks = match mistake {
            Mistake::RepeatsUnderNewId | Mistake::StoresReceiptApart => ONCE,
            Mistake::SkipsIdleRepeat => TRUE_REPLY,
        };
        Some((format!("{mistake:?}"), breaks))
    }
}
