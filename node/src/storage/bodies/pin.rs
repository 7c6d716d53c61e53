//! Keeps the bodies of an older state on disk while a backup reads it.
//!
//! Invariant: a pin only puts off the deletion of entries up to its index, so it holds no more than was on disk when it
//! was taken. The collector frees that once the pin is dropped.

use std::sync::Arc;

use lockstep_model::ShardId;

use super::kept_entries::KeptEntries;
use crate::storage::Storage;

/// While it exists, no body that was alive at one log index is deleted or trimmed away.
#[derive(Debug)]
pub struct BodyPin {
    kept: Arc<KeptEntries>,
    index: u64,
}

impl Storage {
    /// Pins the bodies of a shard's state at `index`. Call it before the next entry is applied.
    #[must_use]
    pub fn pin_bodies(&self, shard: ShardId, index: u64) -> BodyPin {
        let kept = self.shared.kept(shard);
        kept.pin(index);
        BodyPin { kept, index }
    }
}

impl BodyPin {
    /// True once it may hold space that would be free without it.
    #[must_use]
    pub fn holds_space(&self) -> bool {
        self.kept.has_passed(self.index)
    }
}

impl Drop for BodyPin {
    fn drop(&mut self) {
        self.kept.unpin(self.index);
    }
}
