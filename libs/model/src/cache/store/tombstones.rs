//! What is left of deleted keys: their version, for `WATCH`, and their writer's answer, for a retry.
//!
//! A tombstone stays for [`super::REPEAT_LIFE`]. Those without an answer may go earlier, when there are many, so that
//! deleting makes room. So may the others, once their answers are archived.
//!
//! Invariant: a key that had a value and has no row was last written at or below its namespace's
//! [`CacheStore::forgotten_deletion`], unless a command with [`Trace::None`] has taken the row.

use std::collections::BTreeSet;

use super::{CacheReply, CacheStore, command::MAX_FORGOTTEN, packed::Tombstone};
use crate::{
    cache::id::{CacheKey, NamespaceId, Version},
    codec::{DecodeError, Reader, Sink, sections},
};

const SECTION: u8 = 91;
/// Bytes of tombstones without an answer that a shard keeps for their full time: about 9,000 short keys. Part of the rules
/// of applying.
pub const MAX_DELETION_BYTES: u64 = 1 << 20;
/// Expired values leave tombstones only below so many bytes of them. A flood of short-lived keys would otherwise make
/// tombstones faster than they are dropped. Part of the rules of applying.
const MAX_EXPIRY_BYTES: u64 = MAX_DELETION_BYTES / 2;
/// What a tombstone counts towards these beside its name.
const FIXED_BYTES: u64 = 96;

/// What a command leaves of a row that it removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trace {
    /// Nothing: no watch can tell.
    None,
    /// A tombstone, or its version in [`CacheStore::forgotten_deletion`].
    Left,
}

/// The tombstones of a shard, in the order in which they are due.
#[derive(Clone, Debug, Default)]
pub(super) struct Tombstones {
    with_answer: BTreeSet<Tombstone>,
    without_answer: BTreeSet<Tombstone>,
    /// Of those without an answer.
    bytes: u64,
}

impl Tombstones {
    pub(super) fn insert(&mut self, tombstone: Tombstone) {
        if tombstone.has_answer() {
            self.with_answer.insert(tombstone);
        } else {
            self.bytes += counted_bytes(&tombstone);
            self.without_answer.insert(tombstone);
        }
    }

    pub(super) fn remove(&mut self, tombstone: &Tombstone) {
        if tombstone.has_answer() {
            self.with_answer.remove(tombstone);
        } else if self.without_answer.remove(tombstone) {
            self.bytes -= counted_bytes(tombstone);
        }
    }

    /// The one that is due first.
    pub(super) fn first(&self) -> Option<&Tombstone> {
        let firsts = [self.with_answer.first(), self.without_answer.first()];
        firsts.into_iter().flatten().min()
    }
}

fn counted_bytes(tombstone: &Tombstone) -> u64 {
    FIXED_BYTES + tombstone.name().len() as u64
}

impl CacheStore {
    /// Bytes of the tombstones that [`super::CacheCommand::ForgetDeletions`] would drop.
    #[must_use]
    pub const fn excess_deletion_bytes(&self) -> u64 {
        let bytes = self.index.tombstones.bytes;
        bytes.saturating_sub(MAX_DELETION_BYTES)
    }

    /// The latest write in a namespace of which no row tells any more. Any key without a row may have had this version.
    #[must_use]
    pub fn forgotten_deletion(&self, namespace: NamespaceId) -> Version {
        let version = self.forgotten_deletions.get(&namespace);
        version.copied().unwrap_or_default()
    }

    pub(super) fn forget_deletions(&mut self) -> CacheReply {
        let mut count = 0;
        while (count as usize) < MAX_FORGOTTEN
            && self.excess_deletion_bytes() > 0
            && let Some(oldest) = self.index.tombstones.without_answer.first()
        {
            let (key, version) = (oldest.key(), oldest.version());
            self.drop_tombstone(&key, version);
            count += 1;
        }
        let more = self.excess_deletion_bytes() > 0;
        CacheReply::Forgotten { count, more }
    }

    /// Drops the row of a deleted key.
    pub(super) fn drop_tombstone(&mut self, key: &CacheKey, version: Version) {
        self.note_forgotten(key.namespace(), version);
        self.forget_answers(key);
    }

    /// Fails the watches of a namespace's absent keys that began before a version.
    pub(super) fn note_forgotten(&mut self, namespace: NamespaceId, version: Version) {
        if !self.is_gone(namespace) {
            let latest = self.forgotten_deletions.entry(namespace).or_default();
            *latest = version.max(*latest);
        }
    }

    /// True if forgetting an expired value of this version would fail the watches of other keys, and there is room. Only
    /// namespaces with `one_shard` pay for that: Redis's databases have it, and no other client watches absent keys.
    pub(super) fn needs_tombstone(&self, key: &CacheKey, written: Version) -> bool {
        let known = self.namespaces.get(&key.namespace());
        known.is_some_and(|known| known.definition.one_shard)
            && written > self.forgotten_deletion(key.namespace())
            && self.index.tombstones.bytes < MAX_EXPIRY_BYTES
    }

    pub(crate) fn encode_forgotten_deletions(&self, out: &mut dyn Sink) {
        sections::encode(SECTION, &self.forgotten_deletions, out);
    }

    pub(crate) fn decode_forgotten_deletions(
        &mut self,
        input: &mut Reader<'_>,
    ) -> Result<(), DecodeError> {
        self.forgotten_deletions = sections::decode(SECTION, input)?;
        Ok(())
    }
}
