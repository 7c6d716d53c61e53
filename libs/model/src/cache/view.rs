//! The keys that programs read and write, and the transaction that comes of it.
//!
//! Invariants: a run counts only if all its keys are reserved; it sees the writes of all programs before it; and
//! nothing leaves the view but one [`Transaction`], which expects of every key what the view began with.

mod changes;
mod collections;
mod index;
mod journal;
mod keyspace;
mod need;
mod operations;
mod round;
mod strings;
mod undo;

use std::collections::BTreeSet;

pub use changes::{Expired, KeyChange};
pub use keyspace::Keyspace;
pub use need::Need;
pub use round::{Finished, Found, Value};
pub use undo::Savepoint;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::{
    changes::ChangeLog,
    index::SlotIndex,
    journal::{Journal, Lineage},
};
use super::{
    collection::Collection,
    content::Answers,
    id::{CacheKey, CacheValue, Kind, NamespaceId, Version},
    operation::Ttl,
    store::{Definition, command::MAX_TTL},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, fields},
    types::id::{Millis, ShardTime},
};

/// Most bytes of values and edits that one program writes: they go into one log entry.
pub const MAX_WRITTEN_BYTES: usize = 16 << 20;
/// Most bytes of collections that one program copies: every replica allocates them in one step.
pub const MAX_COPIED_BYTES: u64 = 256 << 20;
/// Longest TTL that a program gives: 10,000 years, because Redis programs write the year 9999 for "never".
pub const MAX_LONG_TTL: Millis = Millis(MAX_TTL.0 * 1_000);

/// What a key holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// None if there is none, or it has expired.
    pub value: Option<CacheValue>,
    /// Its version.
    pub version: Version,
    /// The time that the value has left; none if it has no TTL.
    pub ttl: Option<Millis>,
}

fields!(Entry {
    value,
    version,
    ttl
});

impl Entry {
    /// True if the key was not written, and has not expired, since it was read with this version. A key that had no
    /// value and has none counts as unchanged once its last deletion is forgotten. Ask
    /// [`View::may_hide_deletion`] too.
    #[must_use]
    pub fn is_unchanged_since(&self, watched: Version, had_value: bool) -> bool {
        match self.value {
            Some(_) => had_value && self.version == watched,
            None => !had_value && self.version <= watched,
        }
    }
}

/// A program uses a key that it has not declared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the key was not declared: name all keys beforehand")]
pub struct Undeclared;

/// Why a write is refused. It has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// See [`Undeclared`].
    #[error("the key was not declared: name all keys beforehand")]
    Undeclared,
    /// The value is larger than its namespace allows.
    #[error(
        "a value of {len} bytes: this namespace takes up to {max}; store less, or raise its max_value_bytes"
    )]
    ValueTooLarge {
        /// Its length in bytes.
        len: usize,
        /// The namespace's bound.
        max: usize,
    },
    /// The TTL is beyond its bound.
    #[error("a TTL may be at most {max} ms: use a shorter one, or none")]
    TtlTooLong {
        /// The bound.
        max: Millis,
    },
    /// The program would write more than [`MAX_WRITTEN_BYTES`].
    #[error("a transaction may write at most {MAX_WRITTEN_BYTES} bytes: split it")]
    TooMuch,
    /// The program would copy more than [`MAX_COPIED_BYTES`].
    #[error(
        "a transaction may copy at most {MAX_COPIED_BYTES} bytes: copy the elements in batches"
    )]
    CopyTooLarge,
    /// The key holds another kind of value.
    #[error("the key holds another kind of value: use that kind's commands, or delete it")]
    WrongKind,
}

impl From<Undeclared> for WriteError {
    fn from(_: Undeclared) -> Self {
        Self::Undeclared
    }
}

/// See the module.
#[derive(Debug)]
pub struct View {
    namespace: NamespaceId,
    default_ttl: Option<Millis>,
    max_value_bytes: usize,
    now: ShardTime,
    unix_ms: u64,
    /// See [`Self::save_memory`].
    saves_memory: bool,
    /// See [`Self::allow_patches`].
    patch_room: u64,
    slots: Vec<Slot>,
    index: SlotIndex,
    /// So many slots are of reserved keys. The present run has added the others provisionally.
    reserved: usize,
    keyspace: Option<Box<dyn Keyspace>>,
    journal: Journal,
    changes: ChangeLog,
    /// What the next write gets. Its sequence grows with each program, and with each [call](Self::call) of one.
    version: Version,
    /// The sequence with which the present program began.
    program: u64,
    /// Counts the savepoints.
    epoch: u64,
    /// Where the present program began.
    start: Savepoint,
    /// What the slots held that it has written.
    undo: Vec<(usize, State)>,
    cost: Cost,
    /// True if it has asked for a value that is not loaded.
    lacks_values: bool,
    undeclared: BTreeSet<CacheKey>,
    undeclared_bytes: usize,
    seed: u64,
    /// How many random numbers it has drawn.
    drawn: u64,
}

/// What a program's writes take.
#[derive(Clone, Copy, Debug, Default)]
struct Cost {
    /// Bytes of values and edits.
    written: usize,
    /// Bytes of copied collections.
    copied: u64,
    /// False if they only remove, rename, or change TTLs.
    stores: bool,
    /// True if they removed a key or an element before they stored anything.
    removes_first: bool,
    /// Bytes that [`View::record_delivery`] has added to streams.
    delivered: u64,
    /// Memory of the answers that [`View::call`] has left.
    answers: u64,
}

#[derive(Debug)]
struct Slot {
    key: CacheKey,
    /// The version of the value that the view began with.
    expected: Option<Version>,
    /// The memory that this value takes, if it is a collection.
    first_bytes: u64,
    /// The last program that has declared it.
    declared_by: u64,
    /// What had expired of the value that the view began with.
    expired: Option<Expired>,
    state: State,
}

/// The part of a slot that writes change.
#[derive(Clone, Debug)]
struct State {
    found: Found,
    change: Change,
    /// Of its last write.
    epoch: u64,
    /// Bytes of its value or its patches, if they were put in that epoch.
    put_bytes: usize,
    /// Set if it holds a collection, or a string that this view has patched.
    lineage: Option<Lineage>,
    /// The fields of a flat hash, once a program has asked for them.
    decoded: Option<Collection>,
    /// A patched string as one value, once a program has asked for that.
    whole: Option<CacheValue>,
    /// What the view's calls on it are told.
    answers: Option<Box<Answers>>,
}

/// How a key differs from what the view began with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    None,
    Ttl,
    Value,
}

impl View {
    /// A view of keys that were read, all declared. What is written to it goes nowhere.
    #[must_use]
    pub fn of(namespace: NamespaceId, entries: Vec<(CacheKey, Entry)>, unix_ms: u64) -> Self {
        let now = ShardTime(0);
        let found = entries.into_iter().map(|(key, entry)| {
            let found = Found {
                version: entry.version,
                value: entry.value.map(Value::Loaded),
                expires: entry.ttl.map(|ttl| now.plus(ttl.max(Millis(1)))),
                is_loading: false,
            };
            (key, found)
        });
        let base = Version {
            term: super::id::Term(u64::MAX),
            ..Version::NONE
        };
        let definition = Definition::default();
        let mut view = Self::new(namespace, &definition, found, base, now, unix_ms);
        view.begin([]);
        for slot in &mut view.slots {
            slot.declared_by = view.program;
        }
        view
    }

    /// As [`Self::of`], for tests of programs. Names that are no keys are left out.
    #[must_use]
    pub fn detached(entries: Vec<(Vec<u8>, Entry)>, unix_ms: u64) -> Self {
        let namespace = NamespaceId(1);
        let entries = entries.into_iter();
        let entries = entries
            .filter_map(|(name, entry)| Some((CacheKey::long(namespace, &name).ok()?, entry)));
        Self::of(namespace, entries.collect(), unix_ms)
    }

    /// Whose keys they are.
    #[must_use]
    pub const fn namespace(&self) -> NamespaceId {
        self.namespace
    }

    /// The time by which values expire. It stands still while programs run.
    #[must_use]
    pub const fn now(&self) -> ShardTime {
        self.now
    }

    /// The Unix time in milliseconds. It stands still while programs run.
    #[must_use]
    pub const fn unix_ms(&self) -> u64 {
        self.unix_ms
    }

    /// The next random number. Each run with the same seed draws the same ones.
    pub fn random(&mut self) -> u64 {
        self.drawn += 1;
        xxh3_64_with_seed(&self.drawn.to_le_bytes(), self.seed)
    }

    /// What a key holds; of a collection, only the kind. If its value is not loaded, an empty one stands in, and the program has to run again: see
    /// [`Self::lacks_values`].
    ///
    /// # Errors
    /// If the key is not declared.
    pub fn get(&mut self, key: &[u8]) -> Result<Entry, Undeclared> {
        let at = self.declared(key)?;
        self.load_on_demand(at);
        let found = self.slot(at)?.state.found.clone();
        let value = found.value.map(|value| match value {
            Value::Loaded(value) => value,
            Value::Stored(_, kind) => {
                self.note_unloaded(at);
                CacheValue::default().with_kind(kind)
            }
            Value::Patched(..) => self.whole_string(at).unwrap_or_default(),
            Value::Collection(collection) => CacheValue::default().with_kind(collection.kind()),
        });
        Ok(Entry {
            value,
            version: found.version,
            ttl: found.expires.map(|at| at.since(self.now)),
        })
    }

    /// What a key holds, with an empty value of the same kind. It reads nothing from the disk.
    ///
    /// # Errors
    /// If the key is not declared.
    pub fn get_without_value(&mut self, key: &[u8]) -> Result<Entry, Undeclared> {
        let kind = self.kind(key)?;
        Ok(Entry {
            value: kind.map(|kind| CacheValue::default().with_kind(kind)),
            version: self.version(key)?,
            ttl: self.ttl(key)?,
        })
    }

    /// The time that a key's value has left, without reading the value.
    ///
    /// # Errors
    /// If the key is not declared.
    pub fn ttl(&mut self, key: &[u8]) -> Result<Option<Millis>, Undeclared> {
        let expires = self.found(key)?.expires;
        Ok(expires.map(|at| at.since(self.now)))
    }

    /// The kind of a key's value, if it has one. Unlike [`Self::get`], it never reads the value from the disk.
    ///
    /// # Errors
    /// If the key is not declared.
    pub fn kind(&mut self, key: &[u8]) -> Result<Option<Kind>, Undeclared> {
        Ok(self.found(key)?.value.as_ref().map(Value::kind))
    }

    /// Gives a key a value.
    ///
    /// # Errors
    /// If the key is not declared, or a bound would be exceeded.
    pub fn put(
        &mut self,
        key: &[u8],
        kind: Kind,
        bytes: &[u8],
        ttl: Ttl,
    ) -> Result<(), WriteError> {
        let at = self.declared(key)?;
        self.check_length(bytes.len())?;
        let expires = self.expiry(at, ttl)?;
        self.store(at, CacheValue(bytes.into(), kind), expires)
    }

    /// Changes how long a value lives. Nothing happens without a value.
    ///
    /// # Errors
    /// If the key is not declared, or the TTL is too long.
    pub fn set_ttl(&mut self, key: &[u8], ttl: Ttl) -> Result<(), WriteError> {
        let at = self.declared(key)?;
        let expires = self.expiry(at, ttl)?;
        if let Some(value) = self.slot(at)?.state.found.value.clone() {
            self.write(at, Some(value), expires, Change::Ttl)?;
        }
        Ok(())
    }

    /// Deletes a key's value, or voids its load. True if it had one.
    ///
    /// # Errors
    /// If the key is not declared.
    pub fn delete(&mut self, key: &[u8]) -> Result<bool, WriteError> {
        let at = self.declared(key)?;
        let found = &self.slot(at)?.state.found;
        let has_value = found.value.is_some();
        if has_value || found.is_loading {
            self.write(at, None, None, Change::Value)?;
            self.cost.removes_first |= has_value && !self.cost.stores;
        }
        Ok(has_value)
    }

    /// The version of a key, without reading its value.
    ///
    /// # Errors
    /// If the key is not declared.
    pub fn version(&mut self, key: &[u8]) -> Result<Version, Undeclared> {
        Ok(self.found(key)?.version)
    }

    /// What a watch of a key that has no value now has to remember: earlier writes have no greater version, and all
    /// later ones have.
    #[must_use]
    pub const fn present_version(&self) -> Version {
        self.version
    }

    /// True if a key that has no row may have been deleted since it was watched at this version.
    #[must_use]
    pub fn may_hide_deletion(&self, entry: &Entry, watched: Version) -> bool {
        let keyspace = self.keyspace.as_ref();
        entry.version == Version::NONE
            && keyspace.is_some_and(|it| it.forgotten_deletion() > watched)
    }

    fn slot(&mut self, at: usize) -> Result<&mut Slot, Undeclared> {
        self.slots.get_mut(at).ok_or(Undeclared)
    }

    fn found(&mut self, key: &[u8]) -> Result<&Found, Undeclared> {
        let at = self.declared(key)?;
        Ok(&self.slot(at)?.state.found)
    }

    const fn check_length(&self, len: usize) -> Result<(), WriteError> {
        let max = self.max_value_bytes;
        if len > max {
            return Err(WriteError::ValueTooLarge { len, max });
        }
        Ok(())
    }

    fn expiry(&self, at: usize, ttl: Ttl) -> Result<Option<ShardTime>, WriteError> {
        let found = &self.slots.get(at).ok_or(Undeclared)?.state.found;
        let span = match ttl {
            Ttl::After(span) | Ttl::IfNew(span) if span > MAX_LONG_TTL => {
                return Err(WriteError::TtlTooLong { max: MAX_LONG_TTL });
            }
            Ttl::Unchanged | Ttl::IfNew(_) if found.value.is_some() => return Ok(found.expires),
            Ttl::Unchanged | Ttl::Usual => self.default_ttl,
            Ttl::Never => None,
            Ttl::Until(end) => return Ok(Some(end)),
            Ttl::After(span) | Ttl::IfNew(span) => Some(span),
        };
        Ok(span.map(|span| self.now.plus(span)))
    }

    fn store(
        &mut self,
        at: usize,
        value: CacheValue,
        expires: Option<ShardTime>,
    ) -> Result<(), WriteError> {
        let (len, epoch) = (value.as_bytes().len(), self.epoch);
        let state = Some(&self.slot(at)?.state).filter(|state| state.epoch == epoch);
        let replaced = state.map_or(0, |state| state.put_bytes);
        if self.cost.written - replaced + len > MAX_WRITTEN_BYTES {
            return Err(WriteError::TooMuch);
        }
        let value = Some(Value::Loaded(value));
        self.write(at, value, expires, Change::Value)?.put_bytes = len;
        self.cost.written += len;
        self.cost.stores = true;
        Ok(())
    }
}
