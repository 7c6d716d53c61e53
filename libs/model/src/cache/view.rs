//! The keys that programs read and write, and the transaction that comes of it.
//!
//! Invariants: a program touches only the keys that it has declared; it sees the writes of all programs before it; and
//! nothing leaves the view but one [`Transaction`], which expects of every key what the view began with.

mod round;

use std::sync::atomic::{AtomicBool, Ordering};

pub use round::{Finished, Found, Value};

use super::{
    id::{CacheKey, CacheValue, Kind, NamespaceId, Version},
    memory::{Definition, command::MAX_TTL},
    operation::Ttl,
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, fields},
    types::id::{Millis, ShardTime},
};

/// Most bytes of values that one program writes: they go into one log entry.
pub const MAX_WRITTEN_BYTES: usize = 16 << 20;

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
    /// value and has none counts as unchanged once its last deletion is forgotten, a minute later.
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
    #[error("a TTL may be at most {max} ms, ten years: use a shorter one, or none")]
    TtlTooLong {
        /// The bound.
        max: Millis,
    },
    /// The program would write more than [`MAX_WRITTEN_BYTES`].
    #[error("a transaction may write at most {MAX_WRITTEN_BYTES} bytes: split it")]
    TooMuch,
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
    /// By key.
    slots: Vec<Slot>,
    /// What the present program's writes get. Its sequence numbers the programs.
    version: Version,
    /// What the keys held that the present program has written.
    undo: Vec<(usize, Found, Change)>,
    /// Bytes of the values that it has put and that still stand.
    written: usize,
    /// True if it has asked for a value that is not loaded.
    lacks_values: AtomicBool,
}

#[derive(Debug)]
struct Slot {
    key: CacheKey,
    /// The version of the value that the view began with.
    expected: Option<Version>,
    found: Found,
    change: Change,
    /// The last program that has declared it.
    declared_by: u64,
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
            slot.declared_by = view.version.sequence;
        }
        view
    }

    /// As [`Self::of`], for tests of programs. Names that are no keys are left out.
    #[must_use]
    pub fn detached(entries: Vec<(Vec<u8>, Entry)>, unix_ms: u64) -> Self {
        let namespace = NamespaceId(1);
        let entries = entries.into_iter();
        let entries = entries
            .filter_map(|(name, entry)| Some((CacheKey::new(namespace, &name).ok()?, entry)));
        Self::of(namespace, entries.collect(), unix_ms)
    }

    /// Whose keys they are.
    #[must_use]
    pub const fn namespace(&self) -> NamespaceId {
        self.namespace
    }

    /// The Unix time in milliseconds. It stands still while programs run.
    #[must_use]
    pub const fn unix_ms(&self) -> u64 {
        self.unix_ms
    }

    /// What a key holds. If its value is not loaded, an empty one stands in, and the program has to run again: see
    /// [`Self::lacks_values`].
    ///
    /// # Errors
    /// If the key is not declared.
    pub fn get(&self, key: &[u8]) -> Result<Entry, Undeclared> {
        let (_, slot) = self.declared(key)?;
        let value = slot.found.value.as_ref().map(|value| match value {
            Value::Loaded(value) => value.clone(),
            Value::Stored(..) => {
                self.lacks_values.store(true, Ordering::Relaxed);
                CacheValue::default()
            }
        });
        Ok(Entry {
            value,
            version: slot.found.version,
            ttl: slot.found.expires.map(|at| at.since(self.now)),
        })
    }

    /// The kind of a key's value, if it has one. Unlike [`Self::get`], it never reads the value from the disk.
    ///
    /// # Errors
    /// If the key is not declared.
    pub fn kind(&self, key: &[u8]) -> Result<Option<Kind>, Undeclared> {
        let (_, slot) = self.declared(key)?;
        Ok(slot.found.value.as_ref().map(Value::kind))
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
        let (at, slot) = self.declared(key)?;
        let (len, max) = (bytes.len(), self.max_value_bytes);
        let too_large = WriteError::ValueTooLarge { len, max };
        if len > max {
            return Err(too_large);
        }
        let written = self.written - self.put_by_this_program(slot) + len;
        if written > MAX_WRITTEN_BYTES {
            return Err(WriteError::TooMuch);
        }
        let expires = self.expiry(&slot.found, ttl)?;
        let value = CacheValue::new(bytes)
            .map_err(|_| too_large)?
            .with_kind(kind);
        self.write(at, Some(Value::Loaded(value)), expires, Change::Value);
        Ok(())
    }

    /// Changes how long a value lives. Nothing happens without a value.
    ///
    /// # Errors
    /// If the key is not declared, or the TTL is too long.
    pub fn set_ttl(&mut self, key: &[u8], ttl: Ttl) -> Result<(), WriteError> {
        let (at, slot) = self.declared(key)?;
        let expires = self.expiry(&slot.found, ttl)?;
        if let Some(value) = slot.found.value.clone() {
            self.write(at, Some(value), expires, Change::Ttl);
        }
        Ok(())
    }

    /// Deletes a key's value, or voids its load. True if it had one.
    ///
    /// # Errors
    /// If the key is not declared.
    pub fn delete(&mut self, key: &[u8]) -> Result<bool, WriteError> {
        let (at, slot) = self.declared(key)?;
        let has_value = slot.found.value.is_some();
        if has_value || slot.found.is_loading {
            self.write(at, None, None, Change::Value);
        }
        Ok(has_value)
    }

    /// The version of a key, without reading its value.
    ///
    /// # Errors
    /// If the key is not declared.
    pub fn version(&self, key: &[u8]) -> Result<Version, Undeclared> {
        Ok(self.declared(key)?.1.found.version)
    }

    /// Undoes all writes of the present program.
    pub fn discard(&mut self) {
        for (at, found, change) in self.undo.drain(..) {
            if let Some(slot) = self.slots.get_mut(at) {
                (slot.found, slot.change) = (found, change);
            }
        }
        self.written = 0;
    }

    fn place(&self, key: &[u8]) -> Option<usize> {
        let found = self.slots.binary_search_by(|slot| slot.key.name().cmp(key));
        found.ok()
    }

    fn declared(&self, key: &[u8]) -> Result<(usize, &Slot), Undeclared> {
        let at = self.place(key).ok_or(Undeclared)?;
        let slot = self.slots.get(at);
        let slot = slot.filter(|slot| slot.declared_by == self.version.sequence);
        slot.map(|slot| (at, slot)).ok_or(Undeclared)
    }

    /// What a key counts towards [`Self::written`].
    fn put_by_this_program(&self, slot: &Slot) -> usize {
        let is_own = slot.found.version == self.version && slot.change == Change::Value;
        let value = slot.found.value.as_ref().filter(|_| is_own);
        value.map_or(0, Value::length)
    }

    fn expiry(&self, found: &Found, ttl: Ttl) -> Result<Option<ShardTime>, WriteError> {
        let span = match ttl {
            Ttl::After(span) | Ttl::IfNew(span) if span > MAX_TTL => {
                return Err(WriteError::TtlTooLong { max: MAX_TTL });
            }
            Ttl::Unchanged | Ttl::IfNew(_) if found.value.is_some() => return Ok(found.expires),
            Ttl::Unchanged | Ttl::Usual => self.default_ttl,
            Ttl::Never => None,
            Ttl::Until(end) => return Ok(Some(end)),
            Ttl::After(span) | Ttl::IfNew(span) => Some(span),
        };
        Ok(span.map(|span| self.now.plus(span)))
    }

    fn write(
        &mut self,
        at: usize,
        value: Option<Value>,
        expires: Option<ShardTime>,
        change: Change,
    ) {
        let counted = |view: &Self| {
            let slot = view.slots.get(at);
            slot.map_or(0, |slot| view.put_by_this_program(slot))
        };
        self.written -= counted(self);
        let version = self.version;
        if let Some(slot) = self.slots.get_mut(at) {
            let found = Found {
                version,
                value,
                expires,
                is_loading: false,
            };
            let before = std::mem::replace(&mut slot.found, found);
            if before.version != version {
                self.undo.push((at, before, slot.change));
            }
            slot.change = slot.change.max(change);
        }
        self.written += counted(self);
    }
}
