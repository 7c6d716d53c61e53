//! Batches that the leader has decoded before it proposed them, so that it need not decode them again to apply them.
//!
//! Invariant: the machine gets exactly what decoding its entry would give. A batch here was decoded from immutable
//! bytes, and is given out only for an entry that shares their memory. That memory is held meanwhile, so no other
//! content can have its address, whatever Raft truncates or overwrites.

use std::{ptr, sync::Arc};

use lockstep_model::{Batch, DecodeError};
use parking_lot::Mutex;

use crate::raft::types::BatchBytes;

/// The decoded batches of one shard: at most one for each that is in flight.
#[derive(Default)]
pub struct DecodedBatches(Mutex<Vec<(BatchBytes, Batch)>>);

/// Keeps a decoded batch for the machine until this is dropped.
pub struct DecodedGuard {
    batches: Arc<DecodedBatches>,
    content: BatchBytes,
}

impl DecodedBatches {
    /// Decodes an entry's content as every replica will, and keeps the result.
    ///
    /// # Errors
    /// If replicas could not read it.
    pub fn decode(self: &Arc<Self>, content: &BatchBytes) -> Result<DecodedGuard, DecodeError> {
        let batch = Batch::decode(content.batch().unwrap_or_default())?;
        self.0.lock().push((content.clone(), batch));
        Ok(DecodedGuard {
            batches: Arc::clone(self),
            content: content.clone(),
        })
    }

    pub(super) fn take(&self, content: &BatchBytes) -> Option<Batch> {
        let mut batches = self.0.lock();
        let position = batches
            .iter()
            .position(|(kept, _)| ptr::eq::<[u8]>(&*kept.0, &*content.0))?;
        Some(batches.swap_remove(position).1)
    }
}

impl Drop for DecodedGuard {
    fn drop(&mut self) {
        self.batches.take(&self.content);
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::{Command, ShardTime, Timestamp};

    use super::*;

    #[test]
    fn a_batch_is_given_only_for_its_own_entry_and_goes_with_its_guard() {
        let batch = |at| Batch {
            at: ShardTime(at),
            wall: Timestamp(0),
            commands: vec![Command::Expire],
        };
        let [first, second, of_next_leader] = [1, 2, 3].map(|at| BatchBytes::new(&batch(at), &[]));
        let batches = Arc::<DecodedBatches>::default();
        let guards = [&first, &second].map(|content| batches.decode(content).unwrap());
        assert_eq!(batches.take(&of_next_leader), None);
        assert_eq!(batches.take(&BatchBytes(first.0.slice(..5))), None);
        assert_eq!(batches.take(&second), Some(batch(2)));
        drop(guards);
        assert!(batches.0.lock().is_empty());
    }
}
