//! Hands the small values of an entry to the cache while it is applied, as far as the node has memory for them.
//!
//! Invariant: a value is handed over only if its checksum is right. One that is not stays readable from the log.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use lockstep_model::{
    body::{BodyRef, BodySource},
    cache::store::{ALWAYS_INLINE_BYTES, MAX_INLINE_BYTES},
};

use crate::{raft::types::Payload, storage::Storage};

/// The allowance while the logs are replayed, before memory is first measured: the smallest node can spare it.
const INITIAL_BYTES: u64 = 4 << 20;

/// Bytes of inline values that all shards may add until the next [`Storage::allow_inline`].
#[derive(Debug)]
pub(crate) struct InlineAllowance(AtomicU64);

impl InlineAllowance {
    pub(crate) const fn new() -> Self {
        Self(AtomicU64::new(INITIAL_BYTES))
    }

    /// False if the body is too large, or the allowance is used up.
    pub(crate) fn take(&self, body: BodyRef) -> bool {
        let take = |left: u64| left.checked_sub(body.length.into());
        body.length as usize <= MAX_INLINE_BYTES
            && self.0.try_update(Relaxed, Relaxed, take).is_ok()
    }

    pub(crate) const fn bodies_of<'a>(&'a self, payload: &'a Payload) -> AllowedBodies<'a> {
        let allowance = self;
        AllowedBodies { allowance, payload }
    }
}

/// Those bodies of one entry for which there is room.
pub(crate) struct AllowedBodies<'a> {
    allowance: &'a InlineAllowance,
    payload: &'a Payload,
}

impl BodySource for AllowedBodies<'_> {
    fn bytes(&self, body: BodyRef) -> Option<&[u8]> {
        let Payload::Normal(content) = self.payload else {
            return None;
        };
        let fits = body.length as usize <= ALWAYS_INLINE_BYTES || self.allowance.take(body);
        fits.then(|| content.body_slice(body.ordinal))?
    }
}

impl Storage {
    /// Lets the shards add so many bytes of inline values, in place of what was left.
    pub fn allow_inline(&self, bytes: u64) {
        self.shared.inline.0.store(bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::BatchBytes;

    #[test]
    fn only_intact_bodies_within_the_allowance_are_handed_over() {
        let allowance = InlineAllowance(AtomicU64::new(250));
        let is_given = |length: u32, damage: u32| {
            let value = vec![7; length as usize];
            let head = [1, length, crc32fast::hash(&value) ^ damage].map(u32::to_le_bytes);
            let content = [head.as_flattened(), value.as_slice()].concat();
            let payload = Payload::Normal(BatchBytes(content.into()));
            let bodies = allowance.bodies_of(&payload);
            let body = BodyRef {
                length,
                ..BodyRef::default()
            };
            bodies.bytes(body) == Some(value.as_slice())
        };
        let given = [100, 100, 100, 64].map(|length| is_given(length, 0));
        assert_eq!(given, [true, true, false, true]);
        assert!(!is_given(64, 1));
    }
}
