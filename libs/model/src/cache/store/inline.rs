//! Copies of small values in their rows, so that reading one needs no log entry.
//!
//! Each replica decides for itself which values it keeps inline. That is safe because no command, query or snapshot looks
//! at them, and the log still has every value.
//!
//! Invariant: an inline value is the body that its row refers to. A committed body never changes, and the copy goes in
//! the same step as the reference, so it cannot be stale.

use super::{
    CacheStore,
    row::{Row, Stored},
};
use crate::{
    cache::id::CacheKey,
    types::body::{BodyRef, BodySource},
};

/// Largest value that is kept inline. Each change of the row copies it.
pub const MAX_INLINE_BYTES: usize = 1_024;
/// A value up to this size takes less than the rest of its row, so it counts towards no budget and is never evicted.
pub const ALWAYS_INLINE_BYTES: usize = 64;
/// Rows that one step of eviction looks at: under a millisecond with the shard locked.
const EVICTION_STEP: usize = 2_048;

/// Where a changed row gets its inline value.
#[derive(Clone, Copy)]
pub(super) enum Inline<'a> {
    /// A new body comes from here; an unchanged one keeps its copy.
    From(&'a dyn BodySource),
    /// It is this one.
    Replace(Option<&'a [u8]>),
}

impl<'a> Inline<'a> {
    #[inline]
    pub(super) fn choose(
        self,
        row: &Row,
        old_body: Option<BodyRef>,
        old_bytes: Option<&'a [u8]>,
    ) -> Option<&'a [u8]> {
        let Some(Stored::Bytes(body)) = row.value else {
            return None;
        };
        let length = body.length as usize;
        let bytes = match self {
            _ if length > MAX_INLINE_BYTES => None,
            Self::From(_) if old_body == Some(body) => old_bytes,
            Self::From(source) => source.bytes(body),
            Self::Replace(bytes) => bytes,
        };
        bytes.filter(|bytes| bytes.len() == length)
    }
}

/// What an inline value counts towards [`CacheStore::inline_bytes`].
pub(super) fn budgeted_bytes(inline: Option<&[u8]>) -> u64 {
    let counted = inline.filter(|bytes| bytes.len() > ALWAYS_INLINE_BYTES);
    counted.map_or(0, |bytes| bytes.len() as u64)
}

impl CacheStore {
    /// Bytes of the inline values that can be evicted.
    #[must_use]
    pub const fn inline_bytes(&self) -> u64 {
        self.rows.inline_bytes()
    }

    /// Keeps a body that was read from the log, unless the key has another by now.
    pub fn keep_inline(&mut self, key: &CacheKey, body: BodyRef, bytes: &[u8]) {
        let row = self.rows.get(key);
        if row.is_some_and(|row| row.body == Some(body) && row.inline.is_none()) {
            self.rows
                .update(key, Inline::Replace(Some(bytes)), |_, _| {});
        }
    }

    /// Evicts the inline values of the next rows, going round. False if that cannot free anything: there are none, or a
    /// snapshot shares the rows.
    pub fn evict_inline(&mut self) -> bool {
        if self.inline_bytes() == 0 || self.rows.is_shared() {
            return false;
        }
        let (after, mut keys) = (self.eviction_cursor.take(), Vec::new());
        for (seen, (namespace, row)) in (1..).zip(self.rows.all_after(after.as_ref())) {
            if budgeted_bytes(row.inline) > 0 {
                keys.push(row.key(namespace));
            }
            if seen == EVICTION_STEP {
                self.eviction_cursor = Some(row.key(namespace));
                break;
            }
        }
        for key in keys {
            self.rows.update(&key, Inline::Replace(None), |_, _| {});
        }
        true
    }
}
