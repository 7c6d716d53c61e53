//! The keys as a command sees them.
//!
//! Invariant: a key that the program did not declare reads as absent, takes no write, and is noted in
//! [`Store::missing`]. A run that noted one must be discarded.

use std::collections::BTreeSet;

use bytes::Bytes;
use lockstep_model::cache::{
    id::{CacheValue, Kind, MAX_KEY_BYTES},
    operation::Ttl,
};

use super::reply::Error;
use crate::{
    process::clock,
    service::cache::program::{Entry, MAX_KEYS, View, WriteError},
};

enum Source<'a> {
    /// The one key of a command that only reads.
    Hit(Entry),
    View(&'a mut View),
}

pub(super) struct Store<'a> {
    source: Source<'a>,
    /// Keys that a script used without declaring them.
    pub(super) missing: BTreeSet<Bytes>,
    /// Set once the program writes more than a log entry holds. Such a run must be discarded too.
    pub(super) overflow: Option<Error>,
}

/// Refuses a key that the cache cannot have.
pub(super) fn check_key(key: &[u8]) -> Result<(), Error> {
    if (1..=MAX_KEY_BYTES).contains(&key.len()) {
        return Ok(());
    }
    Err(Error::new(format_args!(
        "a key must have 1 to {MAX_KEY_BYTES} bytes"
    )))
}

impl<'a> Store<'a> {
    pub(super) const fn of_hit(entry: Entry) -> Self {
        Self {
            source: Source::Hit(entry),
            missing: BTreeSet::new(),
            overflow: None,
        }
    }

    pub(super) const fn of_view(view: &'a mut View) -> Self {
        Self {
            source: Source::View(view),
            missing: BTreeSet::new(),
            overflow: None,
        }
    }

    /// The time in milliseconds since 1970.
    pub(super) fn unix_ms(&self) -> i64 {
        let now = match &self.source {
            Source::Hit(_) => clock::now().0,
            Source::View(view) => view.unix_ms(),
        };
        i64::try_from(now).unwrap_or(i64::MAX)
    }

    pub(super) fn entry(&mut self, key: &[u8]) -> Entry {
        let found = match &self.source {
            Source::Hit(entry) => Ok(entry.clone()),
            Source::View(view) => view.get(key),
        };
        found.unwrap_or_else(|_| {
            self.note_missing(key);
            Entry::default()
        })
    }

    pub(super) fn exists(&mut self, key: &[u8]) -> bool {
        self.kind(key).is_some()
    }

    /// Unlike [`Self::entry`], it never reads the value from the disk.
    pub(super) fn kind(&mut self, key: &[u8]) -> Option<Kind> {
        let found = match &self.source {
            Source::Hit(entry) => Ok(entry.value.as_ref().map(CacheValue::kind)),
            Source::View(view) => view.kind(key),
        };
        found.unwrap_or_else(|_| {
            self.note_missing(key);
            None
        })
    }

    /// The value, which must be of this kind.
    pub(super) fn value(&mut self, key: &[u8], kind: Kind) -> Result<Option<CacheValue>, Error> {
        match self.entry(key).value {
            Some(value) if value.kind() != kind => Err(Error::WRONG_TYPE),
            value => Ok(value),
        }
    }

    pub(super) fn put(
        &mut self,
        key: &[u8],
        kind: Kind,
        bytes: &[u8],
        ttl: Ttl,
    ) -> Result<(), Error> {
        self.write(key, |view| view.put(key, kind, bytes, ttl))
    }

    pub(super) fn set_ttl(&mut self, key: &[u8], ttl: Ttl) -> Result<(), Error> {
        self.write(key, |view| view.set_ttl(key, ttl))
    }

    /// True if the key had a value.
    pub(super) fn delete(&mut self, key: &[u8]) -> Result<bool, Error> {
        self.write(key, |view| view.delete(key))
    }

    fn write<T: Default>(
        &mut self,
        key: &[u8],
        write: impl FnOnce(&mut View) -> Result<T, WriteError>,
    ) -> Result<T, Error> {
        let Source::View(view) = &mut self.source else {
            return Err(Error::new("a read-only command tried to write"));
        };
        match write(view) {
            Err(WriteError::Undeclared) => {
                self.note_missing(key);
                Ok(T::default())
            }
            Err(error @ WriteError::TooMuch) => {
                Err(self.overflow.insert(Error::new(error)).clone())
            }
            written => written.map_err(Error::new),
        }
    }

    fn note_missing(&mut self, key: &[u8]) {
        // One more than a program may have is enough to refuse it.
        if self.missing.len() <= MAX_KEYS {
            self.missing.insert(Bytes::copy_from_slice(key));
        }
    }
}
