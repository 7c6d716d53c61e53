//! Estimates of the memory that keys take on a replica.
//!
//! Invariant: an estimate follows from the replicated state alone, but is no part of it, and no command depends on it.

use super::{ALWAYS_INLINE_BYTES, Memory, packed::MAX_PACKED_NAME_BYTES};
use crate::cache::{collection::Collection, id::NamespaceId, lru::order::MAX_SHORT_NAME_BYTES};

/// Bytes of a row beside its name and value: its numbers, and its share of the tree.
const ROW_BYTES: u64 = 88;
/// Bytes of the end of a TTL in its row.
const TTL_BYTES: u64 = 4;
/// Bytes that a row needs to refer to a collection's trees.
const COLLECTION_BYTES: u64 = 64;
/// Bytes of a hash's entry in the index of fields' TTLs, with a name of the usual length.
const FIELD_INDEX_BYTES: u64 = 112;
/// Bytes of the answers beside a value, and of their entry in the index.
const ANSWERS_BYTES: u64 = 300;
/// The same for an answer that is packed into its row, beside the index's copy of the name. A long name is shared.
const PACKED_ANSWER_BYTES: u64 = 100;
/// Bytes of a tombstone's entry in its index.
pub(super) const TOMBSTONE_BYTES: u64 = 40;
/// Bytes of a key with a short name in the leader's order of eviction.
const LRU_BYTES: u64 = 48;
/// Bytes that a longer name takes there beside its own.
const NAME_BYTES: u64 = 24;

/// Bytes of memory that one key takes, or all of a namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Footprint {
    /// On every replica.
    pub(super) rows: u64,
    /// In the order of eviction, if the namespace evicts.
    pub(super) order: u64,
    /// The part of `rows` that only keeps the answers of deleted keys.
    pub(super) deleted: u64,
}

/// Of a value in the log. A longer one stays in memory only while there is room.
pub(in crate::cache) fn of_bytes(length: u64) -> u64 {
    length.min(ALWAYS_INLINE_BYTES as u64)
}

pub(in crate::cache) fn of_collection(collection: &Collection) -> u64 {
    let packed = collection.packed_len();
    let own = packed.map_or_else(|| COLLECTION_BYTES + collection.bytes(), |len| len as u64);
    own + collection.ttls().map_or(0, |_| FIELD_INDEX_BYTES)
}

/// Of a row whose value takes so many bytes.
pub(in crate::cache) const fn of_row(name: &[u8], value: u64, has_ttl: bool) -> u64 {
    ROW_BYTES + name.len() as u64 + value + if has_ttl { TTL_BYTES } else { 0 }
}

pub(super) const fn of_answers(name: &[u8], is_packed: bool) -> u64 {
    match is_packed {
        true if name.len() > MAX_PACKED_NAME_BYTES => PACKED_ANSWER_BYTES,
        true => PACKED_ANSWER_BYTES + name.len() as u64,
        false => ANSWERS_BYTES,
    }
}

/// Of a key in the order of eviction.
pub(super) const fn in_order(name: &[u8]) -> u64 {
    match name.len() > MAX_SHORT_NAME_BYTES {
        true => LRU_BYTES + NAME_BYTES + name.len() as u64,
        false => LRU_BYTES,
    }
}

impl Memory {
    /// About how many bytes of memory a namespace's keys take. Values that can stay on disk do not count.
    #[must_use]
    pub fn memory_of(&self, namespace: NamespaceId) -> u64 {
        let total = self.index.footprints.get(&namespace).copied();
        let Footprint { rows, order, .. } = total.unwrap_or_default();
        rows + if self.evicts(namespace) { order } else { 0 }
    }

    /// About how many bytes of memory the patches of all strings take.
    #[must_use]
    pub const fn patch_bytes(&self) -> u64 {
        self.index.patch_bytes
    }

    /// [`Self::memory_of`] each namespace that has rows here. A removed one is among them until it is swept.
    pub fn memory_by_namespace(&self) -> impl Iterator<Item = (NamespaceId, u64)> {
        let namespaces = self.index.footprints.keys();
        namespaces.map(|namespace| (*namespace, self.memory_of(*namespace)))
    }
}
