//! Reads on three replicas, of which the followers hold read leases.
//!
//! The leases and the marks are the model's own code. Raft is rewritten in small.
//!
//! Invariant: every action but a delivery and a commit has a budget, so there are finitely many states.

mod world;

use stateright::{Model, Property};

pub use self::world::{Action, World};
use crate::run::Subject;

const LATEST: &str = "no replica shows less than was shown or acknowledged before";

/// A mistake of a node's, around its leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Mistake {
    /// The leader acknowledges a write when it has applied it.
    AcknowledgesAtCommit,
    /// The leader shows whatever it has applied.
    LeaderShowsApplied,
    /// A follower takes a committed entry to be visible.
    FollowerShowsCommitted,
    /// A follower sends its receipt, but marks nothing.
    ReceiptWithoutMarks,
    /// A follower counts its lease from the answer.
    CountsFromAnswer,
    /// A follower ignores the floor of its lease.
    IgnoresFloor,
    /// A reopened replica asks under its old id.
    ReopensUnderOldId,
    /// A new leader does not wait for the leases of the old one.
    NewLeaderDoesNotWait,
    /// A deposed leader goes on granting.
    DeposedLeaderGrants,
}

/// How often each thing may happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Budget {
    writes: u8,
    appends: u8,
    asks: u8,
    passes: u8,
    reopenings: u8,
    elections: u8,
}

/// A model of reads under read leases, with its budget and any planted mistake.
#[derive(Clone, Debug)]
pub struct ReplicaReads {
    name: &'static str,
    budget: Budget,
    mistake: Option<Mistake>,
}

impl ReplicaReads {
    /// The sound settings, within large or small bounds, and all mistakes.
    #[must_use]
    pub fn all(is_large: bool) -> Vec<Self> {
        let base = Budget {
            writes: 1,
            appends: 2,
            asks: 1,
            ..Budget::default()
        };
        let setting = |name, change: fn(&mut Budget)| {
            let mut budget = base;
            change(&mut budget);
            let mistake = None;
            Self {
                name,
                budget,
                mistake,
            }
        };
        let holders = setting("cache_read_leases", |it| (it.asks, it.passes) = (2, 2));
        let reopened = setting("cache_read_leases_reopened", |it| {
            (it.asks, it.reopenings) = (2, 1);
        });
        let elected = setting("cache_read_leases_elected", |it| {
            (it.passes, it.elections) = (2, 1);
        });
        let planted = [
            (Mistake::AcknowledgesAtCommit, &holders),
            (Mistake::LeaderShowsApplied, &holders),
            (Mistake::FollowerShowsCommitted, &holders),
            (Mistake::ReceiptWithoutMarks, &holders),
            (Mistake::CountsFromAnswer, &holders),
            (Mistake::IgnoresFloor, &holders),
            (Mistake::ReopensUnderOldId, &reopened),
            (Mistake::NewLeaderDoesNotWait, &elected),
            (Mistake::DeposedLeaderGrants, &elected),
        ];
        let planted = planted.map(|(mistake, setting)| Self {
            mistake: Some(mistake),
            ..setting.clone()
        });
        let sound = [holders, reopened, elected].map(|mut setting| {
            setting.budget.appends += u8::from(is_large);
            setting
        });
        sound.into_iter().chain(planted).collect()
    }
}

impl Model for ReplicaReads {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(self)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        world.actions(actions);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        world.next(action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(LATEST, |_, world: &World| !world.shows_stale_value()),
            Property::sometimes("a follower shows a write", |_, world: &World| {
                world.follower_shows_write()
            }),
        ]
    }
}

impl Subject for ReplicaReads {
    fn name(&self) -> &'static str {
        self.name
    }

    fn about(&self) -> &'static str {
        "followers that read under leases, while entries, receipts and leases are delayed or lost"
    }

    fn planted(&self) -> Option<(String, &'static str)> {
        Some((format!("{:?}", self.mistake?), LATEST))
    }
}
