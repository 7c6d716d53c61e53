//! What the runner does with a view: it fills it, runs one program after the other, and takes the transaction.
//!
//! Invariant: a value that has expired is deleted by the transaction, so nobody finds it after a program has missed it.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

use super::{Change, Slot, View};
use crate::{
    cache::{
        id::{CacheKey, CacheValue, Kind, NamespaceId, Version},
        memory::{
            Definition,
            command::ValueWrite,
            query::KeyView,
            transact::{KeyStep, KeyWrite, Transaction},
        },
    },
    types::{
        body::{Body, BodyRef},
        id::ShardTime,
    },
};

/// What a key holds in the memory, or will hold once earlier transactions are applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Found {
    /// [`Version::NONE`] if nothing is known of the key.
    pub version: Version,
    /// None if there is none.
    pub value: Option<Value>,
    /// When the value expires.
    pub expires: Option<ShardTime>,
    /// True if it has no value, and a client is loading one.
    pub is_loading: bool,
}

/// A value, or where it is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Value {
    /// It is at hand.
    Loaded(CacheValue),
    /// It is in the log. Most writes never need it.
    Stored(BodyRef, Kind),
}

/// What has come of a view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Finished {
    /// To be committed.
    pub transaction: Transaction,
    /// Its bodies.
    pub values: Vec<CacheValue>,
    /// What the keys that it writes hold afterwards.
    pub written: Vec<(CacheKey, Found)>,
}

impl From<KeyView> for Found {
    fn from(view: KeyView) -> Self {
        Self {
            version: view.version,
            value: view.body.map(|body| Value::Stored(body, view.kind)),
            expires: view.expires,
            is_loading: view.answers.is_loading(view.version),
        }
    }
}

impl Value {
    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::Loaded(value) => value.kind(),
            Self::Stored(_, kind) => *kind,
        }
    }

    pub(super) fn length(&self) -> usize {
        match self {
            Self::Loaded(value) => value.as_bytes().len(),
            Self::Stored(body, _) => body.length as usize,
        }
    }
}

impl View {
    /// A view of keys that are reserved, at the shard's time `now`. Writes get versions above `base`.
    #[must_use]
    pub fn new(
        namespace: NamespaceId,
        definition: &Definition,
        keys: impl IntoIterator<Item = (CacheKey, Found)>,
        base: Version,
        now: ShardTime,
        unix_ms: u64,
    ) -> Self {
        let version = Version {
            sequence: 1,
            ..base
        };
        let slot = |(key, found): (CacheKey, Found)| {
            let expected = found.value.as_ref().map(|_| found.version);
            let deleted = Found {
                version,
                ..Found::default()
            };
            let (found, change) = match found.expires {
                Some(expires) if expires <= now => (deleted, Change::Value),
                Some(_) | None => (found, Change::None),
            };
            Slot {
                key,
                expected,
                found,
                change,
                declared_by: 0,
            }
        };
        let mut slots: Vec<_> = keys.into_iter().map(slot).collect();
        slots.sort_by(|one, other| one.key.cmp(&other.key));
        slots.dedup_by(|one, other| one.key == other.key);
        Self {
            namespace,
            default_ttl: definition.default_ttl,
            max_value_bytes: definition.max_value_bytes as usize,
            now,
            unix_ms,
            slots,
            version,
            undo: Vec::new(),
            written: 0,
            lacks_values: AtomicBool::new(false),
        }
    }

    /// The next program begins, with these keys. What the one before has written stands.
    pub fn begin<'a>(&mut self, keys: impl IntoIterator<Item = &'a CacheKey>) {
        self.version.sequence += 1;
        self.undo.clear();
        self.written = 0;
        self.lacks_values = AtomicBool::new(false);
        for key in keys {
            if let Some(slot) = self.place(key.name()).and_then(|at| self.slots.get_mut(at)) {
                slot.declared_by = self.version.sequence;
            }
        }
    }

    /// True if the present program has asked for a value that is not loaded. Discard it, load, and run it again.
    #[must_use]
    pub fn lacks_values(&self) -> bool {
        self.lacks_values.load(Ordering::Relaxed)
    }

    /// The values that are not loaded, each with true if the present program has declared its key.
    pub fn stored(&self) -> impl Iterator<Item = (&CacheKey, BodyRef, bool)> {
        self.slots.iter().filter_map(|slot| match slot.found.value {
            Some(Value::Stored(body, _)) => {
                Some((&slot.key, body, slot.declared_by == self.version.sequence))
            }
            Some(Value::Loaded(_)) | None => None,
        })
    }

    /// These are the bytes of one of them.
    pub fn load(&mut self, key: &CacheKey, value: CacheValue) {
        if let Some(slot) = self.place(key.name()).and_then(|at| self.slots.get_mut(at))
            && let Some(Value::Stored(_, kind)) = slot.found.value
        {
            slot.found.value = Some(Value::Loaded(value.with_kind(kind)));
        }
    }

    /// True if the present program has changed a key.
    #[must_use]
    pub const fn has_written(&self) -> bool {
        !self.undo.is_empty()
    }

    /// Bytes of the values that the present program has put.
    #[must_use]
    pub const fn written_bytes(&self) -> usize {
        self.written
    }

    /// By how many bytes the present program makes the namespace grow, as its limit counts them.
    #[must_use]
    pub fn growth(&self) -> u64 {
        let (mut before, mut after) = (0, 0);
        for (at, found, _) in &self.undo {
            if let Some(slot) = self.slots.get(*at) {
                let size = |value: &Value| (slot.key.name().len() + value.length()) as u64;
                before += found.value.as_ref().map_or(0, size);
                after += slot.found.value.as_ref().map_or(0, size);
            }
        }
        after.saturating_sub(before)
    }

    /// All programs have run.
    #[must_use]
    pub fn finish(self, checksum: impl Fn(&[u8]) -> u32) -> Finished {
        let (mut values, mut written) = (Vec::new(), Vec::new());
        let steps = self.slots.into_iter().map(|slot| {
            let value = match (slot.change, &slot.found.value) {
                (Change::None, _) => None,
                (_, None) => Some(ValueWrite::Remove),
                (Change::Ttl, Some(_)) | (Change::Value, Some(Value::Stored(..))) => {
                    Some(ValueWrite::Keep)
                }
                (Change::Value, Some(Value::Loaded(value))) => {
                    values.push(value.clone());
                    Some(ValueWrite::Put(Body {
                        // A value is far shorter.
                        length: u32::try_from(value.as_bytes().len()).unwrap_or(u32::MAX),
                        checksum: checksum(value.as_bytes()),
                    }))
                }
            };
            let write = value.map(|value| KeyWrite {
                version: slot.found.version,
                value,
                kind: slot.found.value.as_ref().map_or(Kind::Bytes, Value::kind),
                expires: slot.found.expires,
            });
            if write.is_some() {
                written.push((slot.key.clone(), slot.found));
            }
            let expected = slot.expected;
            (slot.key, KeyStep { expected, write })
        });
        let steps: BTreeMap<_, _> = steps.collect();
        Finished {
            transaction: Transaction(steps),
            values,
            written,
        }
    }
}
