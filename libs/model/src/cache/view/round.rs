//! What the runner does with a view: it fills it, runs one program after the other, and takes the transaction.
//!
//! Invariant: a value or a field that has expired is deleted by the transaction, so nobody finds it after a program has missed it.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Change, Cost, Savepoint, Slot, State, View,
    changes::{ChangeLog, Expired},
    index::SlotIndex,
    journal::{Journal, Lineage},
};
use crate::{
    cache::{
        collection::{Collection, Edit, flat_hash},
        content::Answers,
        id::{CacheKey, CacheValue, Kind, NamespaceId, Version},
        patches::Patches,
        store::{
            Definition,
            command::ValueWrite,
            commit::{CollectionWrite, Origin},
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
    /// A string with patches. Its base is loaded, or in the log.
    Patched(Box<Self>, Patches),
    /// It shares its elements with the memory.
    Collection(Collection),
}

/// What has come of a view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Finished {
    /// To be committed.
    pub transaction: Transaction,
    /// What becomes of its collections.
    pub collections: Vec<CollectionWrite>,
    /// What its keys are to remember, by their positions in the transaction.
    pub answers: BTreeMap<usize, Answers>,
    /// Its bodies.
    pub values: Vec<CacheValue>,
    /// What the keys that it writes hold afterwards.
    pub written: Vec<(CacheKey, Found)>,
}

impl Found {
    pub(super) fn is_over(&self, now: ShardTime) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// How many fields of its hash have expired by a time.
    #[must_use]
    pub fn expired_fields(&self, now: ShardTime) -> usize {
        match &self.value {
            Some(Value::Collection(collection)) => collection.count_expired(now),
            Some(Value::Loaded(_) | Value::Stored(..) | Value::Patched(..)) | None => 0,
        }
    }
}

impl Value {
    /// What it is.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::Loaded(value) => value.kind(),
            Self::Stored(_, kind) => *kind,
            Self::Patched(..) => Kind::Bytes,
            Self::Collection(collection) => collection.kind(),
        }
    }

    /// What it counts towards limits once it is committed.
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::Loaded(value) => value.as_bytes().len() as u64,
            Self::Stored(body, _) => body.length.into(),
            Self::Patched(base, patches) => patches.length(base.bytes() as usize) as u64,
            Self::Collection(collection) => collection.counted_bytes(),
        }
    }

    /// What it is without its patches.
    pub(super) fn base(&self) -> &Self {
        match self {
            Self::Patched(base, _) => base,
            Self::Loaded(_) | Self::Stored(..) | Self::Collection(_) => self,
        }
    }

    pub(super) fn base_mut(&mut self) -> &mut Self {
        match self {
            Self::Patched(base, _) => base,
            Self::Loaded(_) | Self::Stored(..) | Self::Collection(_) => self,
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
        let keys = keys.into_iter();
        let (count, _) = keys.size_hint();
        let mut view = Self {
            namespace,
            default_ttl: definition.default_ttl,
            max_value_bytes: definition.max_value_bytes as usize,
            now,
            unix_ms,
            saves_memory: false,
            patch_room: 0,
            slots: Vec::with_capacity(count),
            index: SlotIndex::with_capacity(count),
            reserved: 0,
            keyspace: None,
            journal: Journal::default(),
            changes: ChangeLog::default(),
            version: Version {
                sequence: 1,
                ..base
            },
            program: 1,
            epoch: 1,
            start: Savepoint::default(),
            undo: Vec::new(),
            cost: Cost::default(),
            lacks_values: false,
            undeclared: BTreeSet::new(),
            undeclared_bytes: 0,
            seed: 0,
            drawn: 0,
        };
        view.extend(keys, base);
        view
    }

    /// Stores new hashes as one value each while they fit into one, so that they take no replica's memory.
    pub const fn save_memory(&mut self) {
        self.saves_memory = true;
    }

    /// Seeds [`Self::random`].
    pub const fn set_seed(&mut self, seed: u64) {
        (self.seed, self.drawn) = (seed, 0);
    }

    /// Adds reserved keys between two runs, unless it has them. Later writes get versions above `base` too.
    pub fn extend(&mut self, keys: impl IntoIterator<Item = (CacheKey, Found)>, base: Version) {
        self.discard_provisional();
        let sequence = self.version.sequence;
        self.version = self.version.max(Version { sequence, ..base });
        for (key, found) in keys {
            self.add_slot(key, found);
        }
        self.reserved = self.slots.len();
    }

    pub(super) fn add_slot(&mut self, key: CacheKey, mut found: Found) {
        if !self.index.insert(&self.slots, &key) {
            return;
        }
        let at = self.slots.len();
        let expected = found.value.as_ref().map(|_| found.version);
        let (mut lineage, mut first_bytes) = (None, 0);
        let count = found.expired_fields(self.now);
        let mut expired = found.is_over(self.now).then_some(Expired::Value);
        if let (None, Some(Value::Collection(collection))) = (expired, &mut found.value) {
            if count == collection.len() {
                expired = Some(Expired::AllFields);
            } else {
                first_bytes = collection.bytes();
                lineage.insert(Lineage::new(Origin::Key(at))).expired = count;
                let removed = collection.apply(Edit::RemoveExpired { count });
                expired = removed.map(|_| Expired::SomeFields);
            }
        }
        if matches!(expired, Some(Expired::Value | Expired::AllFields)) {
            found = Found::default();
        }
        if expired.is_some() {
            found.version = Version {
                sequence: 1,
                ..self.version
            };
        }
        let change = expired.map_or(Change::None, |_| Change::Value);
        self.slots.push(Slot {
            key,
            expected,
            first_bytes,
            declared_by: 0,
            expired,
            state: State {
                found,
                change,
                epoch: 0,
                put_bytes: 0,
                lineage,
                decoded: None,
                whole: None,
                answers: None,
            },
        });
    }

    fn slot_of(&mut self, key: &CacheKey) -> Option<&mut Slot> {
        let at = self.index.find(&self.slots, key.name())?;
        self.slots.get_mut(at)
    }

    /// The next program begins, with these keys. What the one before has written stands.
    pub fn begin<'a>(&mut self, keys: impl IntoIterator<Item = &'a CacheKey>) {
        self.discard_provisional();
        self.version.sequence += 1;
        self.program = self.version.sequence;
        self.undo.clear();
        self.changes.truncate(0);
        self.undeclared.clear();
        (self.undeclared_bytes, self.drawn, self.lacks_values) = (0, 0, false);
        self.cost = Cost::default();
        self.start = self.savepoint();
        let program = self.program;
        for key in keys {
            if let Some(slot) = self.slot_of(key) {
                slot.declared_by = program;
            }
        }
    }

    /// True if the present program has asked for a value that is not loaded. Discard it, load, and run it again.
    #[must_use]
    pub const fn lacks_values(&self) -> bool {
        self.lacks_values
    }

    /// The values that are not loaded, each with true if the present program has declared its key.
    pub fn stored(&self) -> impl Iterator<Item = (&CacheKey, BodyRef, bool)> {
        self.slots
            .iter()
            .filter_map(|slot| match slot.state.found.value.as_ref()?.base() {
                Value::Stored(body, _) => {
                    Some((&slot.key, *body, slot.declared_by == self.program))
                }
                Value::Loaded(_) | Value::Patched(..) | Value::Collection(_) => None,
            })
    }

    /// These are the bytes of one of them.
    pub fn load(&mut self, key: &CacheKey, value: CacheValue) {
        if let Some(slot) = self.slot_of(key)
            && let Some(base) = slot.state.found.value.as_mut().map(Value::base_mut)
            && let Value::Stored(_, kind) = *base
        {
            *base = Value::Loaded(value.with_kind(kind));
        }
    }

    /// True if the present program has changed a key.
    #[must_use]
    pub const fn has_written(&self) -> bool {
        !self.undo.is_empty()
    }

    /// Bytes that the present program has put, logged as edits, or copied.
    #[must_use]
    pub const fn written_bytes(&self) -> usize {
        self.cost.written + self.cost.copied as usize
    }

    /// Bytes of the collections that it has copied.
    #[must_use]
    pub const fn copied_bytes(&self) -> u64 {
        self.cost.copied
    }

    /// True if the present program stores something, which a shard without disk space refuses.
    #[must_use]
    pub const fn needs_room(&self) -> bool {
        self.cost.stores
    }

    /// By how many bytes the present program makes the namespace grow, as its limit counts them. Deliveries are left out,
    /// so that consumers can drain a namespace that is full.
    #[must_use]
    pub fn growth(&self) -> u64 {
        let (mut before, mut after) = (0, 0);
        for (slot, first) in self.written_slots() {
            let size = |value: &Value| slot.key.name().len() as u64 + value.bytes();
            before += first.found.value.as_ref().map_or(0, size);
            after += slot.state.found.value.as_ref().map_or(0, size);
        }
        after.saturating_sub(before + self.cost.delivered)
    }

    /// The slots that the present program has written, each with what it held before.
    pub(super) fn written_slots(&self) -> impl Iterator<Item = (&Slot, &State)> {
        // Only a key's first entry holds what it had before the program.
        let first = Version {
            sequence: self.program,
            ..self.version
        };
        let (undo, own) = (self.undo.iter(), first..=self.version);
        let firsts = undo.filter(move |(_, state)| !own.contains(&state.found.version));
        firsts.filter_map(|(at, state)| Some((self.slots.get(*at)?, state)))
    }

    /// True if a slot's collection is a hash that is committed as one value.
    pub(super) fn stays_on_disk(&self, state: &State, hash: &Collection) -> bool {
        let max_bytes = flat_hash::MAX_HASH_BYTES.min(self.max_value_bytes);
        let prefers_value = state.lineage.is_some_and(|it| it.prefers_value);
        prefers_value && hash.ttls().is_none() && flat_hash::length(hash) <= max_bytes
    }

    /// All programs have run.
    #[must_use]
    pub fn finish(mut self, checksum: impl Fn(&[u8]) -> u32) -> Finished {
        self.discard_provisional();
        let mut slots = std::mem::take(&mut self.slots);
        let index = std::mem::replace(&mut self.index, SlotIndex::with_capacity(0));
        let step_of = index.sort(&mut slots);
        let (mut finished, mut steps) = (Finished::default(), Vec::with_capacity(self.reserved));
        finished.written.reserve(self.reserved);
        for (step, slot) in slots.into_iter().enumerate() {
            let (mut state, expected) = (slot.state, slot.expected);
            if let Some(Value::Collection(hash)) = &state.found.value
                && self.stays_on_disk(&state, hash)
            {
                state.found.value = Some(Value::Loaded(flat_hash::encode(hash)));
            } else if let (Change::Value, Some(lineage)) = (state.change, state.lineage) {
                finished.collections.push(CollectionWrite {
                    step,
                    origin: match lineage.origin {
                        own @ (Origin::Empty | Origin::Patch) => own,
                        Origin::Key(at) => Origin::Key(step_of(at)),
                        Origin::Copy(at) => Origin::Copy(step_of(at)),
                    },
                    edits: self.journal.edits(lineage),
                    result: None,
                });
            }
            if let Some(answers) = state.answers.take() {
                finished.answers.insert(step, *answers);
            }
            let write = state.key_write(&mut finished.values, &checksum);
            if write.is_some() {
                finished.written.push((slot.key.clone(), state.found));
            }
            steps.push((slot.key, KeyStep { expected, write }));
        }
        debug_assert!(
            steps.is_sorted_by(|one, next| one.0 < next.0),
            "collections and answers name their keys by position"
        );
        finished.transaction = Transaction(steps.into_iter().collect());
        finished
    }
}

impl State {
    /// What the transaction does to its key. A new value is added to `bodies`.
    fn key_write(
        &self,
        bodies: &mut Vec<CacheValue>,
        checksum: impl Fn(&[u8]) -> u32,
    ) -> Option<KeyWrite> {
        let value = match (self.change, &self.found.value) {
            (Change::None, _) => return None,
            (_, None) => ValueWrite::Remove,
            (Change::Value, Some(Value::Loaded(value))) => {
                bodies.push(value.clone());
                ValueWrite::Put(Body {
                    // A value is far shorter.
                    length: u32::try_from(value.as_bytes().len()).unwrap_or(u32::MAX),
                    checksum: checksum(value.as_bytes()),
                })
            }
            (Change::Ttl | Change::Value, Some(_)) => ValueWrite::Keep,
        };
        Some(KeyWrite {
            version: self.found.version,
            value,
            kind: self.found.value.as_ref().map_or(Kind::Bytes, Value::kind),
            expires: self.found.expires,
        })
    }
}
