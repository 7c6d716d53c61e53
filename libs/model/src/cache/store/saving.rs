//! The Redis behind a namespace: which changes it may lack, what is read from it, and what is left to it.
//!
//! Invariant: this memory speaks for a key as long as Redis may lack its present state. Each change gets a number, and
//! the list names a key with its last one; the home of the shard writes them in this order
//! ([`crate::cache::flush::Flush`]), and a change leaves the list only once Redis is sure to keep it. So whoever leads
//! next knows what is to be written, again if need be.
//!
//! A key that is neither here nor on the list has the value that Redis has. It is read by the home, and becomes a row as
//! any other; the row is released when nobody uses the key any more.

use std::ops::Bound;

use super::{
    CacheReply, CacheStore, Place, RowRef, Usage,
    command::{Load, MAX_FORGOTTEN},
    footprint::{self, Footprint},
    redis::Redis,
    row::{Row, Stored},
};
use crate::{
    cache::id::{CacheKey, Change, NamespaceId, Version},
    codec::DecodeError,
    types::{
        body::{BodyRef, BodySource},
        id::{Millis, ShardTime},
    },
};

/// How old a value from Redis may be when it comes into the memory. A key is listed, or has a row, for longer than this
/// after each of its writes: so nothing that was read before a write comes after it.
pub const LOAD_LIFE: Millis = Millis(30_000);

/// A key's state that Redis may lack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsaved {
    /// The key's last change.
    pub change: Change,
    /// The key.
    pub key: CacheKey,
    /// Where the value is; none if there is none any more.
    pub body: Option<BodyRef>,
    /// When the value is too old.
    pub expires: Option<ShardTime>,
}

impl CacheStore {
    /// Namespaces that have a Redis behind them.
    pub fn backed(&self) -> impl Iterator<Item = (NamespaceId, &Redis)> {
        self.index.backed.iter().filter_map(|namespace| {
            let known = self.namespaces.get(namespace)?;
            Some((*namespace, known.definition.redis.as_ref()?))
        })
    }

    /// Above the version of every key that has no row.
    #[must_use]
    pub const fn floor(&self) -> Version {
        self.floor
    }

    /// True if it is not known yet whether a namespace has a Redis behind it.
    #[must_use]
    pub fn is_unheard_of(&self, namespace: NamespaceId) -> bool {
        !self.is_gone(namespace) && !self.namespaces.contains_key(&namespace)
    }

    /// True if only Redis knows what a key holds.
    #[must_use]
    pub fn is_elsewhere(&self, key: &CacheKey) -> bool {
        self.index.backed.contains(&key.namespace())
            && self.rows.get(key).is_none()
            && !self.unsaved.contains_key(key)
    }

    /// What Redis may lack of a namespace, from the first change after this one.
    pub fn unsaved_after(
        &self,
        namespace: NamespaceId,
        after: Change,
    ) -> impl Iterator<Item = Unsaved> {
        let last = (namespace, Change(u64::MAX));
        let from = (Bound::Excluded((namespace, after)), Bound::Included(last));
        let unsaved = self.index.unsaved.range(from);
        unsaved.map(|((_, change), (key, _))| {
            let row = self.rows.get(key);
            Unsaved {
                change: *change,
                key: key.clone(),
                body: row.and_then(|row| row.body),
                expires: row.and_then(|row| row.expires),
            }
        })
    }

    /// Changed keys that Redis may lack, deleted ones among them, and their bytes.
    #[must_use]
    pub fn unsaved_usage(&self, namespace: NamespaceId) -> Usage {
        let usage = self.index.unsaved_usage.get(&namespace);
        usage.copied().unwrap_or_default()
    }

    /// The last change of any key.
    #[must_use]
    pub const fn last_change(&self) -> Change {
        self.last_change
    }

    /// True if a namespace has a Redis behind it.
    #[must_use]
    pub fn is_backed(&self, namespace: NamespaceId) -> bool {
        self.index.backed.contains(&namespace)
    }

    /// True if a key has not changed since this was its last change.
    #[must_use]
    pub fn is_last_change(&self, key: &CacheKey, change: Change) -> bool {
        self.unsaved.get(key) == Some(&change)
    }

    /// The next rows of a namespace after a key, at most `limit` of them. True for those that could be released.
    pub fn releasable_after(
        &self,
        namespace: NamespaceId,
        after: Option<&CacheKey>,
        limit: usize,
    ) -> impl Iterator<Item = (CacheKey, Version, bool)> {
        self.rows
            .after(namespace, after)
            .take(limit)
            .map(move |row| {
                let key = row.key(namespace);
                let is_releasable = self.is_releasable(&key, &row);
                (key, row.version, is_releasable)
            })
    }

    fn is_releasable(&self, key: &CacheKey, row: &RowRef<'_>) -> bool {
        row.remembered().is_none() && !self.unsaved.contains_key(key)
    }

    /// A key changes: its value has so many bytes then.
    pub(super) fn change(&mut self, key: &CacheKey, length: u32) {
        if !self.index.backed.contains(&key.namespace()) {
            return;
        }
        self.settle(key);
        self.last_change = self.last_change.next();
        self.unsaved.insert(key.clone(), self.last_change);
        self.note_unsaved(key.clone(), self.last_change, length);
    }

    /// A key's value has expired. If the key is on the list, it keeps its place: a Redis that has the change needs
    /// nothing more, and one that lacks it gets a deletion, because it may have an older value.
    pub(super) fn lapse(&mut self, key: &CacheKey) {
        if let Some(change) = self.unsaved.get(key).copied() {
            self.settle(key);
            self.unsaved.insert(key.clone(), change);
            self.note_unsaved(key.clone(), change, 0);
        }
    }

    /// Jumps over the changes that Redis got after this state, and has it get this state again.
    pub(crate) fn skip_ahead(&mut self, gap: u64) {
        self.last_change.0 = self.last_change.0.saturating_add(gap);
        self.change_all();
    }

    /// Redis may lack all that was written here. What was only read from there is not the cluster's to write.
    pub(super) fn change_all(&mut self) {
        let rows = self.rows.iter();
        let rows = rows.filter(|(id, row)| self.is_backed(*id) && row.version.sequence > 0);
        let rows = rows.map(|(id, row)| (row.key(id), row.body.map_or(0, |body| body.length)));
        for (key, length) in rows.collect::<Vec<_>>() {
            self.change(&key, length);
        }
    }

    /// Takes a key off the list.
    pub(super) fn settle(&mut self, key: &CacheKey) {
        let namespace = key.namespace();
        let Some(change) = self.unsaved.remove(key) else {
            return;
        };
        let Some((_, bytes)) = self.index.unsaved.remove(&(namespace, change)) else {
            return;
        };
        let footprint = footprint::of_unsaved(key.name());
        self.index
            .resize(namespace, footprint, Footprint::default());
        let usage = self.index.unsaved_usage.entry(namespace).or_default();
        usage.keys -= 1;
        usage.bytes -= bytes;
        if *usage == Usage::default() {
            self.index.unsaved_usage.remove(&namespace);
        }
    }

    /// False if there is another change of this number.
    fn note_unsaved(&mut self, key: CacheKey, change: Change, length: u32) -> bool {
        let namespace = key.namespace();
        let bytes = key.name().len() as u64 + u64::from(length);
        let footprint = footprint::of_unsaved(key.name());
        self.index
            .resize(namespace, Footprint::default(), footprint);
        let usage = self.index.unsaved_usage.entry(namespace).or_default();
        usage.keys += 1;
        usage.bytes += bytes;
        let noted = (key, bytes);
        let before = self.index.unsaved.insert((namespace, change), noted);
        before.is_none()
    }

    /// The first key on the list of a namespace.
    pub(super) fn first_unsaved(&self, namespace: NamespaceId) -> Option<CacheKey> {
        let all = (namespace, Change(0))..=(namespace, Change(u64::MAX));
        let (_, (key, _)) = self.index.unsaved.range(all).next()?;
        Some(key.clone())
    }

    pub(super) fn saved(&mut self, namespace: NamespaceId, to: Change) -> CacheReply {
        // It is swept, which is due for as long as something is left: on replicas that come from a snapshot too.
        if self.is_gone(namespace) {
            let (count, more) = (0, false);
            return CacheReply::Forgotten { count, more };
        }
        let listed = (namespace, Change(0))..=(namespace, to);
        let listed = self.index.unsaved.range(listed);
        let mut keys: Vec<_> = listed
            .take(MAX_FORGOTTEN + 1)
            .map(|(_, (key, _))| key.clone())
            .collect();
        let more = keys.len() > MAX_FORGOTTEN;
        keys.truncate(MAX_FORGOTTEN);
        for key in &keys {
            self.settle(key);
        }
        // At most MAX_FORGOTTEN.
        let count = u32::try_from(keys.len()).unwrap_or(u32::MAX);
        CacheReply::Forgotten { count, more }
    }

    pub(super) fn load(
        &mut self,
        place: Place,
        key: &CacheKey,
        load: &Load,
        bodies: &dyn BodySource,
    ) {
        let is_late = place.at.since(load.at) > LOAD_LIFE;
        if !self.is_elsewhere(key) || is_late || load.version == Version::NONE {
            return;
        }
        let row = Row {
            version: load.version,
            value: Some(Stored::Bytes(BodyRef {
                index: place.index,
                ordinal: place.ordinal,
                length: load.body.length,
            })),
            expires: load.left.map(|left| place.at.plus(left)),
            remembered: None,
        };
        self.update_row(key, bodies, |new, _| *new = row);
    }

    pub(super) fn release(&mut self, key: &CacheKey, version: Version) {
        let is_backed = self.index.backed.contains(&key.namespace());
        let Some(row) = self.rows.get(key) else {
            return;
        };
        if is_backed && row.version == version && self.is_releasable(key, &row) {
            let empty = Row {
                version,
                ..Row::default()
            };
            self.replace(key, empty);
        }
    }

    /// Rebuilds the list's order.
    ///
    /// # Errors
    /// If it is none that a memory could have.
    pub(super) fn restore_unsaved(&mut self) -> Result<(), DecodeError> {
        let unsaved: Vec<_> = self
            .unsaved
            .iter()
            .map(|(key, it)| (key.clone(), *it))
            .collect();
        for (key, change) in unsaved {
            let namespace = key.namespace();
            let is_gone = self.gone.contains(namespace.0);
            let is_known = is_gone || self.namespaces.contains_key(&namespace);
            let body = self.rows.get(&key).and_then(|row| row.body);
            let length = body.map_or(0, |body| body.length);
            let is_new = self.note_unsaved(key, change, length);
            if !is_known || !is_new || change > self.last_change || change == Change(0) {
                let what = "a change that Redis lacks";
                return Err(DecodeError::Inconsistent { what });
            }
            if is_gone {
                self.sweep_at_once(namespace);
            }
        }
        Ok(())
    }
}
