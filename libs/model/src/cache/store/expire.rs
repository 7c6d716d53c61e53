//! What is over: values that are too old, answers that nobody asks for again, and removed namespaces.
//!
//! Invariants: a value goes only once its home has recalled the line, and only the one that was too old;
//! one command forgets at most [`MAX_FORGOTTEN`] things, the earliest first.

use super::{
    CacheReply, CacheStore, Due, command::MAX_FORGOTTEN, define::AT_ONCE, packed::Tombstone,
    row::Row, tombstones::Trace,
};
use crate::{
    cache::id::{CacheKey, NamespaceId, Version},
    types::{body::NoBodies, id::ShardTime},
};

impl CacheStore {
    /// When the next value is too old: the home is told so then, by [`crate::cache::home::HomeEvent::Expire`].
    #[must_use]
    pub fn next_age(&self) -> Option<ShardTime> {
        self.rows.next_deadline()
    }

    /// Values that are too old at a time, the oldest first.
    pub fn aged(&self, now: ShardTime) -> impl Iterator<Item = (CacheKey, Version)> {
        let rows = self.rows.expired(now);
        rows.map(|(namespace, row)| (row.key(namespace), row.version))
    }

    /// The hashes that have a field which has expired by a time, the earliest first.
    pub fn with_expired_fields(&self, now: ShardTime) -> impl Iterator<Item = &CacheKey> {
        let all = self.index.field_ttls.iter();
        all.take_while(move |(at, _)| *at <= now)
            .map(|(_, key)| key)
    }

    /// When a key's value is too old, and its version; none if it has no TTL.
    #[must_use]
    pub fn expiry(&self, key: &CacheKey) -> Option<(ShardTime, Version)> {
        // Spares the lookup in a shard without TTLs.
        self.rows.next_deadline()?;
        let row = self.rows.get(key)?;
        Some((row.expires?, row.version))
    }

    /// When [`super::CacheCommand::ForgetTraced`] is to be proposed; none if nothing will be due.
    #[must_use]
    pub fn next_due(&self) -> Option<ShardTime> {
        let tombstone = self.index.tombstones.first().map(Tombstone::until);
        let other = self.index.due.first().map(|(at, _)| *at);
        tombstone.into_iter().chain(other).min()
    }

    fn first_due(&self) -> Option<(ShardTime, Due)> {
        let tombstone = self.index.tombstones.first();
        let tombstone = tombstone.map(|it| (it.until(), Due::Answers(it.key())));
        let other = self.index.due.first().cloned();
        tombstone.into_iter().chain(other).min()
    }

    /// True if the value is gone by it.
    pub(super) fn expire_value(
        &mut self,
        key: &CacheKey,
        version: Version,
        then: Version,
        now: ShardTime,
        trace: Trace,
    ) -> bool {
        let Some(row) = self.rows.get(key) else {
            return false;
        };
        // A key that is written all the time never has the version that was due when its home looked; what was
        // written since may be as old.
        let (written, is_over) = (row.version, row.expires.is_some_and(|at| at <= now));
        if !(written == version || is_over) || !row.has_value() || then <= written {
            return false;
        }
        // An eviction has to make room, and takes values that are older than nearly every watch.
        let stays = trace == Trace::Left && is_over && self.needs_tombstone(key, written);
        if trace == Trace::Left && !stays {
            self.note_forgotten(key.namespace(), written);
        }
        self.history.record(key, false);
        self.update_row(key, &NoBodies, |row, garbage| {
            garbage.retire(row.value.take());
            (row.version, row.expires) = (then, None);
            if stays {
                row.keep_version(now);
            }
        });
        true
    }

    pub(super) fn forget(&mut self, now: ShardTime, trace: Trace) -> CacheReply {
        let mut count = 0;
        while count < MAX_FORGOTTEN
            && let Some((at, due)) = self.first_due()
            && at <= now
        {
            match due {
                Due::Sweep(namespace) => self.sweep_one(namespace),
                Due::Answers(key) => {
                    let deleted = self.rows.get(&key).filter(|row| !row.has_value());
                    match deleted.map(|row| row.version) {
                        Some(version) if trace == Trace::Left => self.drop_tombstone(&key, version),
                        Some(_) | None => self.forget_answers(&key),
                    }
                }
                Due::Receipt(slot) => self.expire_receipt(now, slot),
                Due::Bucket(id) => self.drop_bucket(id),
            }
            count += 1;
        }
        let more = self.next_due().is_some_and(|due| due <= now);
        // At most MAX_FORGOTTEN.
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        CacheReply::Forgotten { count, more }
    }

    /// Drops a key of a removed namespace.
    fn sweep_one(&mut self, namespace: NamespaceId) {
        let key = self.first_key(namespace);
        if let Some(key) = key.or_else(|| self.first_unsaved(namespace)) {
            self.replace(&key, Row::default());
            self.settle(&key);
        }
        if !self.has_left(namespace) {
            self.index.set_due(AT_ONCE, Due::Sweep(namespace), false);
        }
    }

    pub(super) fn forget_answers(&mut self, key: &CacheKey) {
        self.update_row(key, &NoBodies, |row, _| row.remembered = None);
    }
}
