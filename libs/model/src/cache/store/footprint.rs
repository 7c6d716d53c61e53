//! Estimates of the memory that keys take on a replica.
//!
//! Invariants: an estimate follows from the replicated state alone, but is no part of it, and no command depends on it.
//! That of a value grows with every byte of it that stays in memory.

use super::{
    ALWAYS_INLINE_BYTES, CacheStore, Due, Known, Usage,
    packed::{EXTENDED_BYTES, MAX_PACKED_NAME_BYTES, Tombstone},
    redis::Redis,
    row::KeptAnswers,
};
use crate::{
    cache::{
        collection::Collection,
        id::{CacheKey, Change, NamespaceId, Version},
        lru::order::MAX_SHORT_NAME_BYTES,
        patches::Patches,
    },
    collections::allocation::{ARC_BYTES, average_block, block, entry, shared},
    types::id::ShardTime,
};

/// Bytes of a row's place in its tree.
const PLACE_BYTES: u64 = 41;
/// The same of a key in the leader's order of eviction.
const LRU_BYTES: u64 = 46;
/// A tree's branches have a copy of one name in so many.
const NAMES_PER_LEAF: u64 = 40;
/// Usual bytes of a row's flags, version and place in the log.
const NUMBER_BYTES: u64 = 13;
/// The same of a time.
const TIME_BYTES: u64 = 4;
/// The same of an answer that is packed into its row.
const PACKED_ANSWER_BYTES: u64 = 18;
/// Bytes of the root of a namespace's tree.
const ROOT_BYTES: u64 = 520;
/// Bytes of an entry in the index of what is due.
pub(super) const DUE_BYTES: u64 = entry::<(ShardTime, Due), ()>();
/// What a namespace takes while it has rows.
const USED_NAMESPACE_BYTES: u64 =
    ROOT_BYTES + entry::<NamespaceId, Footprint>() + 2 * entry::<NamespaceId, Usage>();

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

/// Bytes of memory that a value takes. The default is that of one which is only in the log.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::cache) struct ValueFootprint {
    /// Among the bytes of its row.
    inline: u64,
    /// In allocations of its own.
    apart: u64,
    has_field_ttls: bool,
}

impl ValueFootprint {
    /// A longer string stays in memory only while there is room.
    pub(in crate::cache) fn of_string(length: u64) -> Self {
        let is_kept = length <= ALWAYS_INLINE_BYTES as u64;
        Self {
            inline: if is_kept { length } else { 0 },
            ..Self::default()
        }
    }

    pub(in crate::cache) fn of_patches(patches: &Patches) -> Self {
        Self {
            apart: patches.0.memory(),
            ..Self::default()
        }
    }

    pub(in crate::cache) fn of_collection(collection: &Collection) -> Self {
        match collection.packed_len() {
            Some(len) => Self {
                inline: len as u64,
                ..Self::default()
            },
            None => Self {
                inline: 0,
                apart: collection.memory(),
                has_field_ttls: collection.ttls().is_some(),
            },
        }
    }
}

/// Of a row without answers.
pub(in crate::cache) fn of_row(name: &[u8], value: ValueFootprint, has_ttl: bool) -> u64 {
    let numbers = NUMBER_BYTES + if has_ttl { TIME_BYTES } else { 0 };
    let len = name.len() as u64;
    let (packed_name, long_name) = match name.len() > MAX_PACKED_NAME_BYTES {
        true => (0, shared(name.len())),
        false => (len, 0),
    };
    let bytes = packed_name + numbers + value.inline;
    let own = match long_name + value.apart {
        0 => average_block(ARC_BYTES as u64 + bytes),
        apart => EXTENDED_BYTES + average_block(bytes) + apart,
    };
    let field_index = match value.has_field_ttls {
        true => entry::<(ShardTime, CacheKey), ()>() + in_index(name),
        false => 0,
    };
    PLACE_BYTES + len / NAMES_PER_LEAF + own + field_index
}

/// What answers add to a row of this version.
pub(super) fn of_answers(name: &[u8], remembered: &KeptAnswers, version: Version) -> u64 {
    if remembered.packed_answer(version).is_some() {
        return of_packed_answer(name);
    }
    let parts = block(size_of::<KeptAnswers>()) + remembered.answers.memory();
    EXTENDED_BYTES - ARC_BYTES as u64 + parts + DUE_BYTES + in_index(name)
}

/// What its only answer adds to a row.
pub(in crate::cache) fn of_packed_answer(name: &[u8]) -> u64 {
    PACKED_ANSWER_BYTES + DUE_BYTES + in_index(name)
}

/// Of the row of a deleted key, which holds even a long name itself.
pub(super) fn of_tombstone(name: &[u8], has_answer: bool) -> u64 {
    let answer = if has_answer { PACKED_ANSWER_BYTES } else { 0 };
    let len = name.len() as u64;
    let own = average_block(ARC_BYTES as u64 + len + NUMBER_BYTES + answer);
    PLACE_BYTES + len / NAMES_PER_LEAF + own + entry::<Tombstone, ()>()
}

/// Of a key in the order of eviction.
pub(super) const fn in_order(name: &[u8]) -> u64 {
    match name.len() > MAX_SHORT_NAME_BYTES {
        true => LRU_BYTES + shared(name.len()) + name.len() as u64 / NAMES_PER_LEAF,
        false => LRU_BYTES,
    }
}

/// Of a key in the list of what Redis may lack.
pub(super) fn of_unsaved(name: &[u8]) -> Footprint {
    let entries = entry::<CacheKey, Change>() + entry::<(NamespaceId, Change), (CacheKey, u64)>();
    Footprint {
        rows: entries + shared(name.len()),
        ..Footprint::default()
    }
}

/// Of an index's copy of a name. A long name is shared with its row.
const fn in_index(name: &[u8]) -> u64 {
    match name.len() > MAX_PACKED_NAME_BYTES {
        true => 0,
        false => shared(name.len()),
    }
}

impl Known {
    fn memory(&self) -> u64 {
        let redis = self.definition.redis.as_ref();
        entry::<NamespaceId, Self>() + redis.map_or(0, Redis::memory)
    }
}

impl CacheStore {
    /// About how many bytes of memory a namespace takes with its keys. Values that can stay on disk do not count.
    #[must_use]
    pub fn memory_of(&self, namespace: NamespaceId) -> u64 {
        let keys = self.index.footprints.get(&namespace).map_or(0, |total| {
            let evicts = self.evicts(namespace);
            USED_NAMESPACE_BYTES + total.rows + if evicts { total.order } else { 0 }
        });
        keys + self.namespaces.get(&namespace).map_or(0, Known::memory)
    }

    /// About how many bytes of memory the patches of all strings take.
    #[must_use]
    pub const fn patch_bytes(&self) -> u64 {
        self.index.patch_bytes
    }

    /// [`Self::memory_of`] each namespace. A removed one is among them until it is swept.
    pub fn memory_by_namespace(&self) -> impl Iterator<Item = (NamespaceId, u64)> {
        let used = self.index.footprints.keys();
        let removed = used.filter(|it| !self.namespaces.contains_key(it));
        let all = self.namespaces.iter().map(|(id, _)| id).chain(removed);
        all.map(|namespace| (*namespace, self.memory_of(*namespace)))
    }
}
