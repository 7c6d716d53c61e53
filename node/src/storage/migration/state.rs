//! A data shard's state as plain data that can be edited: what 7544b96 kept, and nothing more.
//!
//! Invariant: every state that 7544b96 could reach is also a valid state of today's model.

mod decode;
mod encode;

use std::collections::BTreeMap;

use lockstep_model::{
    FencingToken, LockName, Millis, Mode, Owner, Priority, Reply, Serial, SessionId, ShardId,
    Timestamp, Value,
    codec::FORMAT_VERSION,
    locks::{command::LockSpec, deadlock::Deadlock},
    session::{EndReason, Labels},
};

pub(super) use self::decode::{last_token, unframe};
pub(super) use self::encode::frame;

/// The model format of 7544b96.
pub(super) const FORMAT_1: u8 = 1;
/// The model format of d300cc9, to which this module converts.
pub(super) const FORMAT_6: u8 = 6;
const _: () = assert!(
    FORMAT_VERSION == FORMAT_6,
    "teach migration::state the new format: restores read the last token of every format, and the replay reads what \
     today's model writes"
);

/// A snapshot's second byte.
pub(super) const META: u8 = 1;
const DATA: u8 = 2;

/// A request: its session and its serial.
pub(super) type RequestKey = (SessionId, Serial);

/// See the module. Times are Unix milliseconds, which 7544b96 also used as the shard's time.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) shard: ShardId,
    pub(super) now: Timestamp,
    pub(super) last_token: FencingToken,
    last_wait: u64,
    revision: u64,
    deadlock_count: u64,
    pub(super) deadlocks: Vec<Deadlock>,
    pub(super) sessions: BTreeMap<SessionId, Presence>,
    pub(super) locks: BTreeMap<LockName, Lock>,
    pub(super) waits: BTreeMap<RequestKey, Waiting>,
}

/// A session, as far as it concerns this shard.
#[derive(Debug)]
pub(super) enum Presence {
    Open {
        role: Role,
        acked_below: Serial,
        /// Without fingerprints: the replay renames the empty owner, and a repeated request must still get its answer.
        answers: BTreeMap<Serial, Reply>,
    },
    Ending(Home, EndReason, Timestamp),
    Ended(EndReason, Timestamp),
}

#[derive(Debug)]
pub(super) enum Role {
    Home(Home),
    Attached(Priority, Timestamp),
}

/// Without the checkpoint of its remaining time: after the full stop every session gets its whole TTL.
#[derive(Debug)]
pub(super) struct Home {
    ttl: Millis,
    epoch: u64,
    priority: Priority,
    labels: Labels,
    opened: Timestamp,
    touched: Vec<ShardId>,
}

#[derive(Debug)]
pub(super) struct Lock {
    /// How its first holder holds it.
    pub(super) mode: Mode,
    pub(super) holds: BTreeMap<FencingToken, Hold>,
}

#[derive(Debug)]
pub(super) struct Hold {
    pub(super) session: SessionId,
    pub(super) owner: Owner,
    since: Timestamp,
    /// Does not count the waiting acquisitions that have taken it.
    pub(super) granted: u32,
    permits: u32,
    pub(super) value: Value,
}

#[derive(Debug)]
pub(super) struct Waiting {
    fingerprint: u64,
    deadline: Option<Timestamp>,
    since: Timestamp,
    epoch: u64,
    pub(super) goal: Goal,
}

#[derive(Debug)]
pub(super) enum Goal {
    Acquire(Acquisition),
    Upgrade(LockName, FencingToken),
}

#[derive(Debug)]
pub(super) struct Acquisition {
    pub(super) owner: Owner,
    /// In the order of the request; they are taken in the order of their names.
    pub(super) locks: Vec<LockSpec>,
    pub(super) value: Value,
    /// How many it has taken.
    pub(super) taken: usize,
    arrival: u64,
}

impl State {
    /// The answers that are kept for a session.
    pub(super) fn answers(&mut self, session: SessionId) -> Option<&mut BTreeMap<Serial, Reply>> {
        match self.sessions.get_mut(&session)? {
            Presence::Open { answers, .. } => Some(answers),
            Presence::Ending(..) | Presence::Ended(..) => None,
        }
    }

    /// An owner's hold of a lock.
    pub(super) fn hold(
        &mut self,
        name: &LockName,
        session: SessionId,
        owner: &Owner,
    ) -> Option<&mut Hold> {
        let mut holds = self.locks.get_mut(name)?.holds.values_mut();
        holds.find(|hold| hold.session == session && hold.owner == *owner)
    }
}

impl Waiting {
    /// The lock in which it waits.
    pub(super) fn lock(&self) -> Option<&LockName> {
        match &self.goal {
            Goal::Acquire(acquisition) => acquisition.in_order().nth(acquisition.taken),
            Goal::Upgrade(name, _) => Some(name),
        }
    }
}

impl Acquisition {
    fn in_order(&self) -> impl Iterator<Item = &LockName> {
        let mut names: Vec<_> = self.locks.iter().map(|spec| &spec.name).collect();
        names.sort_unstable();
        names.into_iter()
    }

    /// The locks that it has taken.
    pub(super) fn taken(&self) -> impl Iterator<Item = &LockName> {
        self.in_order().take(self.taken)
    }
}
