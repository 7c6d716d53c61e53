//! What a key holds, as it travels from its home to an agent and back.
//!
//! Invariant: the answers go wherever the value goes, so that a repeated operation finds its answer in
//! any copy that it could be carried out on.

use super::{
    id::{CacheValue, ClientId, Version},
    operation::{Change, Store, Ttl},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, count_within, fields, tagged},
    collections::allocation::{grown_list, list},
    types::id::Serial,
};

/// Most answers that are kept with a key: as many writers as may share a hot one. A repeat that comes after more than
/// so many other writes is told that its outcome is unknown, if its client has written the key since.
pub const MAX_ANSWERS: usize = 64;
/// Most clients of a key of which it is known how far their answers were dropped: as many processes as write a hot
/// key, as a rule. Repeats of others are told that their outcome is unknown.
const MAX_DROPPED: usize = 32;

/// A key's value and what belongs to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Content {
    /// None if there is none.
    pub value: Option<CacheValue>,
    /// Which it is.
    pub version: Version,
    /// What was told to those who wrote it.
    pub answers: Answers,
}

/// What a client was told that wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeptAnswer {
    /// The client.
    pub client: ClientId,
    /// Which of its operations.
    pub serial: Serial,
    /// The version that it made.
    pub version: Version,
    /// What came of it.
    pub told: Told,
}

/// What came of an operation that left its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Told {
    /// It was carried out.
    Written,
    /// It was, and the number came to this.
    Number(i64),
    /// Its condition did not hold. Kept where an operation is repeated: the first attempt may still be under way,
    /// and must not be carried out once the client was told this.
    Unchanged,
    /// There was no number to add to; kept as above.
    NotANumber,
    /// The key has no value, and is marked as being loaded.
    Loading,
}

/// The latest answers, oldest first: up to [`MAX_ANSWERS`].
///
/// Each write leaves one, and a client numbers its operations upwards. So an operation of which there is no answer was
/// not carried out, unless a later one of the same client was dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Answers {
    kept: Vec<KeptAnswer>,
    /// Up to [`MAX_DROPPED`] clients, the one first of which nothing was dropped for longest.
    dropped: Vec<Dropped>,
    /// The highest of all clients that had no room among these.
    crowded_out: Option<Serial>,
}

/// The last operation of a client whose answer was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Dropped {
    client: ClientId,
    serial: Serial,
}

impl Answers {
    pub(crate) fn of_one(answer: KeptAnswer) -> Self {
        Self {
            kept: vec![answer],
            ..Self::default()
        }
    }

    /// All of them, unless some were dropped.
    pub(crate) fn complete(&self) -> Option<&[KeptAnswer]> {
        (self.dropped.is_empty() && self.crowded_out.is_none()).then_some(self.kept.as_slice())
    }

    /// The answer to an operation.
    #[must_use]
    pub fn find(&self, client: ClientId, serial: Serial) -> Option<&KeptAnswer> {
        let is_it = |answer: &&KeptAnswer| answer.client == client && answer.serial == serial;
        self.kept.iter().rev().find(is_it)
    }

    /// True if the key, at this version, is marked as being loaded.
    #[must_use]
    pub fn is_loading(&self, version: Version) -> bool {
        let last = self.kept.last();
        last.is_some_and(|last| last.told == Told::Loading && last.version == version)
    }

    /// True if an operation that is not found may have been carried out nevertheless.
    #[must_use]
    pub fn may_lack(&self, client: ClientId, serial: Serial) -> bool {
        let dropped = self.dropped.iter().find(|it| it.client == client);
        let dropped = dropped.map(|it| it.serial);
        Some(serial) <= dropped.max(self.crowded_out)
    }

    /// True if some were dropped that a repeat could still ask for.
    #[must_use]
    pub const fn is_incomplete(&self) -> bool {
        !self.dropped.is_empty()
    }

    /// All of them, oldest first.
    #[must_use]
    pub fn kept(&self) -> &[KeptAnswer] {
        &self.kept
    }

    /// True if there never was one.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.kept.is_empty() && !self.is_incomplete()
    }

    /// Keeps one more, and drops the oldest where they are too many.
    pub fn keep(&mut self, answer: KeptAnswer) {
        if self.kept.len() >= MAX_ANSWERS {
            // First, so that it takes no more room than that.
            let oldest = self.kept.remove(0);
            self.drop_one(oldest.client, oldest.serial);
        }
        self.kept.push(answer);
    }

    /// Bytes that they take in memory.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.kept.capacity() * size_of::<KeptAnswer>()
            + self.dropped.capacity() * size_of::<Dropped>()
    }

    /// As [`Self::bytes`], for those of a row. It follows from the answers alone, so replicas agree on it.
    pub(super) fn memory(&self) -> u64 {
        list::<KeptAnswer>(self.kept.len()) + grown_list::<Dropped>(self.dropped.len())
    }

    /// Keeps those of a later write too.
    pub fn merge(&mut self, later: &Self) {
        let mut kept = std::mem::take(&mut self.kept);
        let over = (kept.len() + later.kept.len()).saturating_sub(MAX_ANSWERS);
        // First, so that a full list is not moved to a larger allocation.
        for answer in kept.drain(..over.min(kept.len())) {
            self.drop_one(answer.client, answer.serial);
        }
        // Most rows have a single answer, and a vector would make room for four.
        kept.reserve_exact(later.kept.len());
        kept.extend_from_slice(&later.kept);
        self.kept = kept;
        for dropped in &later.dropped {
            self.drop_one(dropped.client, dropped.serial);
        }
        self.crowded_out = self.crowded_out.max(later.crowded_out);
    }

    /// Notes that the answer to an operation is not kept any more.
    fn drop_one(&mut self, client: ClientId, serial: Serial) {
        let place = self.dropped.iter().position(|it| it.client == client);
        let before = place.map(|place| self.dropped.remove(place).serial);
        if self.dropped.len() >= MAX_DROPPED {
            let first = self.dropped.remove(0);
            self.crowded_out = self.crowded_out.max(Some(first.serial));
        }
        let serial = before.map_or(serial, |before| before.max(serial));
        self.dropped.push(Dropped { client, serial });
    }

    /// Forgets all: no repeat comes any more.
    pub fn forget(&mut self) {
        *self = Self::default();
    }
}

/// A change of a key as its owner sends it to the home: one or more operations, of which only the last
/// value counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Write {
    /// The version that it follows on: anything else means that somebody else wrote, and it is refused.
    pub base: Version,
    /// The version that it makes.
    pub version: Version,
    /// What becomes of the value.
    pub store: Store,
    /// How long it lives.
    pub ttl: Ttl,
    /// What the writers are told: up to [`MAX_ANSWERS`].
    pub answers: Answers,
}

impl Write {
    /// None yet, after a version.
    pub(crate) fn after(base: Version) -> Self {
        Self {
            base,
            version: base,
            store: Store::Keep,
            ttl: Ttl::Unchanged,
            answers: Answers::default(),
        }
    }

    /// Takes one more change in.
    pub(crate) fn add(&mut self, change: &Change, answer: KeptAnswer) {
        match &change.store {
            Store::Keep => {}
            Store::Put(_) | Store::Remove => self.store = change.store.clone(),
        }
        // What was deleted and is written anew does not inherit the time that it had to live.
        self.ttl = match (change.ttl, &change.store) {
            (_, Store::Remove) => Ttl::Usual,
            (Ttl::Unchanged | Ttl::IfNew(_), _) => self.ttl,
            (Ttl::Usual | Ttl::Never | Ttl::After(_) | Ttl::Until(_), _) => change.ttl,
        };
        self.version = answer.version;
        self.answers.keep(answer);
    }
}

impl Content {
    /// Takes a change in.
    pub(crate) fn change(&mut self, change: &Change, answer: KeptAnswer) {
        match &change.store {
            Store::Keep => {}
            Store::Put(value) => self.value = Some(value.clone()),
            Store::Remove => self.value = None,
        }
        self.version = answer.version;
        self.answers.keep(answer);
    }
}

fields!(KeptAnswer {
    client,
    serial,
    version,
    told
});

tagged!(Told, "answer of the cache", {
    1 => Written,
    2 => Number(number),
    3 => Unchanged,
    4 => NotANumber,
    5 => Loading,
});

fields!(Content {
    value,
    version,
    answers
});

fields!(Write {
    base,
    version,
    store,
    ttl,
    answers
});

fields!(Dropped { client, serial });

fields!(Answers {
    kept: count_within("number of answers", 0..=MAX_ANSWERS),
    dropped: count_within("number of clients", 0..=MAX_DROPPED),
    crowded_out
});
