//! A flat hash: one value, which stays on disk. It has fields and values, each after its length as a big-endian `u16`.
//!
//! Invariant: this format is frozen.

use super::{Collection, Edit};
use crate::cache::id::{CacheValue, Kind};

/// Largest such value: every write logs all of it.
pub(crate) const MAX_HASH_BYTES: usize = 64 << 10;

/// The length of a hash's value.
pub(crate) fn length(hash: &Collection) -> usize {
    hash.0.bytes() + hash.len() * 2 * size_of::<u16>()
}

/// The value of a hash whose [`length`] is within the bound.
pub(crate) fn encode(hash: &Collection) -> CacheValue {
    let mut bytes = Vec::with_capacity(length(hash));
    for part in hash.iter().flat_map(|field| [field.name, field.value]) {
        bytes.extend_from_slice(&(part.len() as u16).to_be_bytes());
        bytes.extend_from_slice(part);
    }
    CacheValue(bytes.into(), Kind::Hash)
}

pub(crate) fn decode(mut bytes: &[u8]) -> Collection {
    let mut take = || {
        let length = bytes.split_off(..size_of::<u16>())?.try_into().ok()?;
        bytes.split_off(..usize::from(u16::from_be_bytes(length)))
    };
    let mut hash = Collection::new(Kind::Hash);
    while let Some((name, value)) = take().zip(take()) {
        hash.apply(Edit::Put { name, value });
    }
    hash
}
