//! The cache's protocol: agents, the home of their keys, its successor, and what is committed.
//!
//! A [`world::World`] is a few nodes, their clients, and the messages between them. Lines, leases, homes and
//! the memory are the model's own code (`lockstep_model::cache`); what a node does around them is done here in
//! small. All writes add 1 to a number, so that a lost one, and one that took effect twice, show in the sum.
//!
//! Time passes in steps as long as a lease, at whose edges all deadlines are; agents' clocks are as slow, and
//! homes' as fast, as is allowed.
//!
//! Invariant: a state holds nothing that no longer matters. Messages that nobody would listen to are dropped,
//! and so is a deposed home once it can do nothing.

pub mod action;
mod calm;
pub mod client;
pub mod mistake;
pub mod property;
pub mod receipts;
pub mod setting;
pub mod store;
pub mod world;

use std::sync::Arc;

use lockstep_model::cache::id::{BootTime, CacheKey, Term};
use stateright::{Model, Property};

use self::{
    action::Action,
    calm::Calm,
    client::Deed,
    mistake::Mistake,
    setting::{Policy, Setting},
    store::NAMESPACE,
    world::{Mark, World, Wrong},
};
use crate::run::Subject;

/// A setting that is explored.
#[derive(Clone, Debug)]
pub struct Coherence {
    /// The setting.
    pub setting: Setting,
    keys: Vec<CacheKey>,
    calm: Arc<Calm>,
}

impl Coherence {
    /// To explore a setting.
    #[must_use]
    pub fn new(setting: Setting) -> Self {
        let keys = [b"a", b"b"].map(|name| CacheKey::new(NAMESPACE, name));
        Self {
            setting,
            keys: keys.into_iter().flatten().collect(),
            calm: Arc::default(),
        }
    }

    /// The settings that take least time, and all mistakes.
    #[must_use]
    pub fn small() -> Vec<Self> {
        let settings = Setting::small().into_iter().chain(Setting::planted());
        settings.map(Self::new).collect()
    }

    /// All settings, and all mistakes.
    #[must_use]
    pub fn all() -> Vec<Self> {
        let settings = Setting::all().into_iter().chain(Setting::planted());
        settings.map(Self::new).collect()
    }

    /// True if a mistake is planted.
    #[must_use]
    pub fn has(&self, mistake: Mistake) -> bool {
        self.setting.mistake == Some(mistake)
    }

    /// A key by its number.
    ///
    /// # Panics
    /// There is none of this number.
    #[must_use]
    #[expect(clippy::indexing_slicing, reason = "numbers are below `setting::KEYS`")]
    pub fn key(&self, number: usize) -> &CacheKey {
        &self.keys[number]
    }

    /// The number of a key.
    #[must_use]
    pub fn number(&self, key: &CacheKey) -> Option<usize> {
        self.keys.iter().position(|it| it == key)
    }

    /// What a client does after so many others.
    #[must_use]
    pub fn deed(&self, client: usize, done: usize) -> Option<Deed> {
        self.setting.clients.get(client)?.deeds.get(done).copied()
    }

    /// The number of the node that leads in a term: one after the other.
    #[must_use]
    pub fn leader(&self, term: Term) -> usize {
        let turn = usize::try_from(term.0.saturating_sub(1)).unwrap_or(0);
        turn % self.setting.nodes
    }

    /// What the clock of a term's home says.
    #[must_use]
    pub const fn home_time(&self, term: Term, now: u64) -> BootTime {
        let pace = self.setting.pace;
        if matches!(self.setting.mistake, Some(Mistake::FastClock)) {
            return pace.too_fast(now);
        }
        // A deposed leader with a slow clock goes on longest.
        if term.0 == 1 && self.setting.faults.elections > 0 {
            pace.slow(now)
        } else {
            pace.fast(now)
        }
    }

    /// The same, but leases are answered at once.
    fn quick(&self) -> Self {
        let mut quick = self.clone();
        quick.setting.slow_leases = false;
        quick
    }
}

impl Model for Coherence {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let mut opening = self.setting.opening.iter();
        let opened = opening.try_fold(World::new(self), |world, action| world.next(self, action));
        opened.into_iter().collect()
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        world.actions(self, actions);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        world.next(self, &action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(property::ONE_WRITER, |it: &Self, world: &World| {
                world.has_one_writer(it)
            }),
            Property::always(property::LATEST, |it: &Self, world: &World| {
                world.is_up_to_date(it)
            }),
            Property::always(property::APPLIED, |it: &Self, world: &World| {
                world.shows_what_is_applied(it)
            }),
            Property::always(property::DIRECT, |it: &Self, world: &World| {
                world.reads_directly_what_is_latest(it)
            }),
            Property::always(property::DIRECTORY, |it: &Self, world: &World| {
                world.has_true_directory(it)
            }),
            Property::always(property::IN_ORDER, |_: &Self, world: &World| {
                !world.wrongs.contains(&Wrong::Old)
            }),
            Property::always(property::COMMITTED, |_: &Self, world: &World| {
                !world.wrongs.contains(&Wrong::Uncommitted)
            }),
            Property::always(property::NOT_LOST, |it: &Self, world: &World| {
                world.has_lost_nothing(it)
            }),
            Property::always(property::ONCE, |it: &Self, world: &World| {
                world.does_all_once(it)
            }),
            Property::always(property::ACCEPTED, |_: &Self, world: &World| {
                !world.wrongs.contains(&Wrong::Refused)
            }),
            Property::always(property::DUE, |_: &Self, world: &World| {
                !world.wrongs.contains(&Wrong::NotDue)
            }),
            Property::always(property::ENDS, |it: &Self, world: &World| {
                world.comes_to_rest(it)
            }),
            Property::sometimes("all clients are done", |it: &Self, world: &World| {
                let mut clients = world.clients.iter().enumerate();
                clients.all(|(at, client)| it.deed(at, client.done).is_none())
            }),
        ];
        properties.extend(self.setting.shows.iter().copied().map(event));
        if self.setting.policy == Policy::BackLocal && self.setting.keeps_local_writes() {
            properties.push(Property::sometimes(
                "a write that was acknowledged at once is read directly",
                |it: &Self, world: &World| world.direct_reads(it, 0).any(|read| read.number > 0),
            ));
        }
        // The search for a mistake would spend most of its time on the others.
        if let Some(mistake) = self.setting.mistake {
            properties.retain(|property| property.name == mistake.breaks());
        }
        properties
    }
}

/// The property that some state has a mark.
fn event(mark: Mark) -> Property<Coherence> {
    match mark {
        Mark::Repeated => Property::sometimes(
            "an operation is repeated",
            |_: &Coherence, world: &World| world.marks.contains(&Mark::Repeated),
        ),
        Mark::LocalLost => Property::sometimes(
            "an owner's writes are lost",
            |_: &Coherence, world: &World| world.marks.contains(&Mark::LocalLost),
        ),
        Mark::Expired => Property::sometimes("a value expires", |_: &Coherence, world: &World| {
            world.marks.contains(&Mark::Expired)
        }),
        Mark::Transacted => Property::sometimes(
            "a transaction is applied",
            |_: &Coherence, world: &World| world.marks.contains(&Mark::Transacted),
        ),
        Mark::Pipelined => Property::sometimes(
            "a transaction sees one that is not committed",
            |_: &Coherence, world: &World| world.marks.contains(&Mark::Pipelined),
        ),
        Mark::Dismissed => {
            Property::sometimes("an agent is dismissed", |_: &Coherence, world: &World| {
                world.marks.contains(&Mark::Dismissed)
            })
        }
    }
}

impl Subject for Coherence {
    fn name(&self) -> &'static str {
        self.setting.name
    }

    fn about(&self) -> &'static str {
        self.setting.about
    }

    fn planted(&self) -> Option<(String, &'static str)> {
        let mistake = self.setting.mistake?;
        Some((format!("{mistake:?}"), mistake.breaks()))
    }
}
