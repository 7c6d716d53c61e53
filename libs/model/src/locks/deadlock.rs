//! Circles of waits: what they are made of, who gives way, and how they are told.
//!
//! A waiter waits for every holder of the lock: some exclude it themselves, and the others keep out the
//! writer, or the reader that wants to become one, behind which it stands.
//! So an edge goes from a [`Party`] over the lock that it waits for to each holder of that lock (as
//! in TiKV's detector with key nodes), and no edge goes between those who only wait. Semaphores have
//! no edges, because any holder may let a waiter in; nor have barriers, which nobody holds.
//!
//! Circles within a shard are found where they close, in `apply` (see the shard). Those that span
//! shards are found by a [`Walk`] along the edges from one session home to the next (Chandy, Misra,
//! Haas, "Distributed deadlock detection", 1983, with the walk in the place of probes); a [`Chase`](crate::shard::chase::Chase)
//! says what to ask on the way, and what to do about a circle.
//!
//! Invariants: every edge names its wait by a [`WaitEpoch`] and its hold by a token, neither of which
//! is ever given twice. So an edge that is seen twice stood all the time between, and a circle whose
//! edges were all seen, and then all seen again, was closed at the moment between: nobody gives way
//! without one. And whoever finds a circle chooses the same victim.

mod codec;
mod walk;

use std::{cmp::Reverse, fmt::Write as _};

pub use walk::{MAX_LEVELS, MAX_PARTIES, Walk};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::types::id::{
    FencingToken, LockName, Party, Priority, Serial, ShardId, Timestamp, WaitEpoch,
};

/// Most waits in a circle that is broken. Longer ones are left to their time-outs: at 20 ms an edge
/// they would take longer to find than most of those.
pub const MAX_CYCLE: usize = 64;
/// Holders that one answer names of a lock that somebody waits for. Of a lock with more, each turn of
/// the search names others (see [`first_named`]), so that a circle through any of them is found in time.
pub const MAX_HOLDERS: usize = 256;
/// Parties that one question may ask for.
pub const MAX_ASKED: usize = 256;
/// Deadlocks that each shard remembers.
pub const MAX_REMEMBERED: usize = 100;

/// Which of a lock's `count` holders an answer names first, by their order. It looks random from turn to
/// turn and from lock to lock, so that no two locks pass over each other's holders for ever.
#[must_use]
pub(super) fn first_named(name: &LockName, turn: u32, count: usize) -> usize {
    if count <= MAX_HOLDERS {
        return 0;
    }
    let place = xxh3_64_with_seed(name.as_str().as_bytes(), u64::from(turn)) % count as u64;
    usize::try_from(place).unwrap_or(0)
}

/// A wait, and who keeps it waiting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    /// The wait.
    pub wait: Waits,
    /// The lock's holders, at most [`MAX_HOLDERS`], without the one who waits.
    pub holders: Vec<Holds>,
}

/// Who waits for what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waits {
    /// The party.
    pub party: Party,
    /// Of its session.
    pub priority: Priority,
    /// When its session was opened.
    pub opened: Timestamp,
    /// The shard.
    pub shard: ShardId,
    /// The acquisition's or upgrade's serial.
    pub serial: Serial,
    /// This wait and no other.
    pub epoch: WaitEpoch,
    /// For which lock.
    pub name: LockName,
}

/// Who holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holds {
    /// The party.
    pub party: Party,
    /// This hold and no other.
    pub token: FencingToken,
}

/// A part of a circle: a wait, and one of the holders for whom it waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edge {
    /// The wait.
    pub wait: Waits,
    /// Who waits next.
    pub holder: Holds,
}

/// A circle that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deadlock {
    /// The time of it.
    pub at: Timestamp,
    /// Whose wait was ended.
    pub victim: Party,
    /// For which lock it waited.
    pub name: LockName,
    /// The circle.
    pub cycle: Vec<Edge>,
}

/// Who gives way: the lowest priority, then the youngest session, then the greatest id. Everybody
/// who finds the circle chooses the same.
#[must_use]
pub fn victim(cycle: &[Edge]) -> Option<&Waits> {
    let rank = |wait: &Waits| {
        let Waits {
            priority,
            opened,
            party,
            ..
        } = wait;
        (
            *priority,
            Reverse(*opened),
            Reverse(party.clone()),
            Reverse(wait.epoch),
        )
    };
    cycle
        .iter()
        .map(|edge| &edge.wait)
        .min_by_key(|wait| rank(wait))
}

/// Most edges that are told in words: they go into a message's header.
const MAX_TOLD: usize = 16;
/// Most characters of a name that are told.
const MAX_NAME_TOLD: usize = 64;

/// The circle in words; a very long one in part.
#[must_use]
pub fn words(cycle: &[Edge]) -> String {
    let mut words = String::new();
    for (at, Edge { wait, holder }) in cycle.iter().enumerate().take(MAX_TOLD) {
        let separator = if at == 0 { "" } else { "; " };
        let name: String = wait.name.as_str().chars().take(MAX_NAME_TOLD).collect();
        // Writing to a string cannot fail.
        let _ = write!(
            words,
            "{separator}{} waits for {name:?}, which {} holds",
            wait.party, holder.party
        );
    }
    if let Some(more @ 1..) = cycle.len().checked_sub(MAX_TOLD) {
        let _ = write!(words, "; and {more} more");
    }
    words
}
