//! Estimates of the memory that keys take on a replica.
//!
//! Invariant: an estimate follows from the replicated state alone, but is no part of it, and no command depends on it.

use super::{ALWAYS_INLINE_BYTES, Memory};
use crate::cache::{collection::Collection, id::NamespaceId};

/// Bytes of a row beside its name and value: its numbers, and its share of the tree.
const ROW_BYTES: u64 = 88;
/// Bytes of an entry in the index of TTLs, beside another copy of the name.
const TTL_BYTES: u64 = 84;
/// Bytes that a row needs to refer to a collection.
const COLLECTION_BYTES: u64 = 64;
/// Bytes of the answers beside a value, and of their entry in the index.
pub(super) const ANSWERS_BYTES: u64 = 300;
/// Bytes of a tombstone's entry in its index.
pub(super) const TOMBSTONE_BYTES: u64 = 40;
/// Bytes of a key in the leader's order of eviction.
const LRU_BYTES: u64 = 170;

/// Of a value in the log. A longer one stays in memory only while there is room.
pub(in crate::cache) fn of_bytes(length: u64) -> u64 {
    length.min(ALWAYS_INLINE_BYTES as u64)
}

pub(in crate::cache) fn of_collection(collection: &Collection) -> u64 {
    COLLECTION_BYTES + collection.bytes()
}

/// Of a row whose value takes so many bytes.
pub(in crate::cache) const fn of_row(name: &[u8], value: u64, has_ttl: bool) -> u64 {
    let name = name.len() as u64;
    ROW_BYTES + name + value + if has_ttl { TTL_BYTES + name } else { 0 }
}

impl Memory {
    /// About how many bytes of memory a namespace's keys take. Values that can stay on disk do not count.
    #[must_use]
    pub fn memory_of(&self, namespace: NamespaceId) -> u64 {
        let rows = self.index.footprints.get(&namespace).copied();
        let ordered = self.index.usage.get(&namespace);
        let ordered = ordered.filter(|_| self.evicts(namespace));
        rows.unwrap_or(0) + ordered.map_or(0, |usage| usage.keys * LRU_BYTES)
    }

    /// [`Self::memory_of`] each namespace that has rows here. A removed one is among them until it is swept.
    pub fn memory_by_namespace(&self) -> impl Iterator<Item = (NamespaceId, u64)> {
        let namespaces = self.index.footprints.keys();
        namespaces.map(|namespace| (*namespace, self.memory_of(*namespace)))
    }
}
