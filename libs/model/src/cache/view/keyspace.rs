//! The keys that a program has not declared: it may list them, and use them in a run that only finds out which it needs.
//!
//! Invariant: a run that has used a key which is not reserved leaves nothing in the transaction.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Bound,
};

use super::{Found, Undeclared, Value, View};
use crate::{
    cache::{
        content::Answers,
        id::{CacheKey, CacheValue, Kind, Version},
        operation::Call,
        store::transact::{MAX_KEYS, MAX_NAME_BYTES},
    },
    types::body::BodyRef,
};

/// Keys that are listed at a time: the shard is locked meanwhile.
const PAGE: usize = 512;
/// Fewest that are listed at a time, because some may have no value.
const MIN_PAGE: usize = 16;

/// All keys of a view's namespace, as they will be once earlier transactions are applied.
pub trait Keyspace: Send + Sync {
    /// What a key holds.
    fn find(&self, key: &CacheKey) -> Found;

    /// The next keys with a prefix, ascending; fewer than `limit` only at the end. They need not have a live value.
    fn list(&self, prefix: &[u8], after: Option<&CacheKey>, limit: usize)
    -> Vec<(CacheKey, Found)>;

    /// A value from the log; none if it cannot be read here and now.
    fn load(&self, _body: BodyRef) -> Option<CacheValue> {
        None
    }

    /// See [`crate::cache::CacheStore::forgotten_deletion`]. It is at least as recent as what was found before.
    fn forgotten_deletion(&self) -> Version {
        Version::NONE
    }

    /// What the writers of a key were told. None if the answer to this call is among those that are not applied yet: it may
    /// still be lost.
    fn answers(&self, _key: &CacheKey, _call: &Call) -> Option<Answers> {
        Some(Answers::default())
    }

    /// See [`crate::cache::CacheStore::floor`].
    fn floor(&self) -> Version {
        Version::NONE
    }

    /// False if other shards have keys of the namespace too. Programs may then use only those that they declare.
    fn is_complete(&self) -> bool {
        true
    }
}

impl fmt::Debug for dyn Keyspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keyspace")
    }
}

impl View {
    /// Lets programs list keys, and use undeclared ones provisionally, so that one run finds a whole chain of them.
    pub fn set_keyspace(&mut self, keyspace: Box<dyn Keyspace>) {
        self.keyspace = Some(keyspace);
    }

    /// The keys that the present run should have declared; at most one more than a transaction may have. If there are any,
    /// discard it, [`Self::extend`] the view, and run it again with them.
    #[must_use]
    pub const fn undeclared(&self) -> &BTreeSet<CacheKey> {
        &self.undeclared
    }

    /// Lets the present run count: its undeclared keys are reserved now, have not changed since it found them, and are
    /// older than the view. False if it has discarded some of them, and has to run again.
    pub fn adopt_undeclared(&mut self) -> bool {
        let has_all = self
            .undeclared
            .iter()
            .all(|key| self.index.find(&self.slots, key.name()).is_some());
        if has_all {
            self.reserved = self.slots.len();
        }
        has_all
    }

    /// True if the view was made or extended with this key.
    #[must_use]
    pub fn contains(&self, key: &CacheKey) -> bool {
        let at = self.index.find(&self.slots, key.name());
        at.is_some_and(|at| at < self.reserved)
    }

    /// The next keys with a prefix that have a value, ascending; fewer than `limit` only at the end.
    pub fn keys(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Vec<(CacheKey, Kind)> {
        let after = after.filter(|after| *after >= prefix);
        let mut after = after.map(|after| CacheKey::from_prefix(self.namespace, after));
        let (mut keys, size) = (Vec::new(), limit.clamp(MIN_PAGE, PAGE));
        while keys.len() < limit {
            let keyspace = self.keyspace.as_ref();
            let page = keyspace.map_or_else(Vec::new, |it| it.list(prefix, after.as_ref(), size));
            let last = page.last().filter(|_| page.len() >= size);
            let last = last.map(|(key, _)| key.clone());
            let from = after.as_ref().map(CacheKey::name);
            let from = from.map_or(Bound::Included(prefix), Bound::Excluded);
            let own = self.index.range(&self.slots, from, |name| {
                name.starts_with(prefix) && last.as_ref().is_none_or(|last| name <= last.name())
            });
            let mut merged: BTreeMap<_, _> = page.iter().map(|(key, it)| (key, it)).collect();
            merged.extend(own.into_iter().map(|slot| (&slot.key, &slot.state.found)));
            let live = merged.into_iter().filter(|(_, it)| !it.is_over(self.now));
            keys.extend(
                live.filter_map(|(key, it)| Some((key.clone(), it.value.as_ref()?.kind()))),
            );
            if last.is_none() {
                break;
            }
            after = last;
        }
        keys.truncate(limit);
        keys
    }

    /// The slot of a key that the present program may use.
    pub(super) fn declared(&mut self, name: &[u8]) -> Result<usize, Undeclared> {
        let program = self.program;
        let is_open = self.keyspace.as_ref().is_some_and(|it| it.is_complete());
        if let Some(at) = self.index.find(&self.slots, name)
            && (is_open || self.slot(at)?.declared_by == program)
        {
            return Ok(at);
        }
        if self.undeclared.len() > MAX_KEYS || self.undeclared_bytes > MAX_NAME_BYTES {
            return Err(Undeclared);
        }
        let key = CacheKey::long(self.namespace, name).map_err(|_| Undeclared)?;
        if self.undeclared.insert(key.clone()) {
            self.undeclared_bytes += name.len();
        }
        let keyspace = self.keyspace.as_ref().filter(|_| is_open);
        let found = keyspace.ok_or(Undeclared)?.find(&key);
        self.add_slot(key, found);
        Ok(self.slots.len() - 1)
    }

    /// Reads a value during the run, so that a chain of keys which name each other takes one run and not one for each.
    pub(super) fn load_on_demand(&mut self, at: usize) {
        if let Some(slot) = self.slots.get_mut(at)
            && let Some(base) = slot.state.found.value.as_mut().map(Value::base_mut)
            && let Value::Stored(body, kind) = *base
            && let Some(value) = self.keyspace.as_ref().and_then(|it| it.load(body))
        {
            *base = Value::Loaded(value.with_kind(kind));
        }
    }

    /// The program needs a value that is not loaded. Only those of declared keys get loaded.
    pub(super) fn note_unloaded(&mut self, at: usize) {
        self.lacks_values = true;
        let slot = self.slots.get(at);
        let slot = slot.filter(|slot| slot.declared_by != self.program);
        self.undeclared.extend(slot.map(|slot| slot.key.clone()));
    }

    /// Discards the present run if it has used keys that are not reserved.
    pub(super) fn discard_provisional(&mut self) {
        if self.slots.len() > self.reserved {
            self.discard();
        }
    }
}
