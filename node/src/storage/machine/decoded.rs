//! Batches that were decoded before their commit, so that they need not be decoded again to be applied.
//!
//! Invariant: the machine gets exactly what decoding its entry would give, with the results that the proposer had for its
//! writes of collections. A batch here is given out only for an entry with the same bytes, whatever Raft truncates or
//! overwrites.

use std::{ptr, sync::Arc};

use lockstep_model::{Batch, CacheCommand, Command, DecodeError, cache::collection::Collection};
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
    /// Decodes an entry's content as every replica will, and keeps the result. `proposed` is what it was encoded from.
    ///
    /// # Errors
    /// If replicas could not read it.
    pub fn decode(
        self: &Arc<Self>,
        content: &BatchBytes,
        mut proposed: Batch,
    ) -> Result<DecodedGuard, DecodeError> {
        let known: Vec<_> = results(&mut proposed).map(Option::take).collect();
        drop(proposed);
        let mut batch = Batch::decode(content.batch().unwrap_or_default())?;
        for (place, result) in results(&mut batch).zip(known) {
            *place = result;
        }
        Ok(self.keep(content, batch))
    }

    /// Keeps what an entry's content was decoded to.
    #[must_use]
    pub fn keep(self: &Arc<Self>, content: &BatchBytes, batch: Batch) -> DecodedGuard {
        self.0.lock().push((content.clone(), batch));
        DecodedGuard {
            batches: Arc::clone(self),
            content: content.clone(),
        }
    }

    pub(super) fn take(&self, content: &BatchBytes) -> Option<Batch> {
        let mut batches = self.0.lock();
        // The bytes are elsewhere only if the entry has left memory, and was read from the log.
        let position = batches
            .iter()
            .position(|(kept, _)| ptr::eq::<[u8]>(&*kept.0, &*content.0) || kept.0 == content.0)?;
        Some(batches.swap_remove(position).1)
    }
}

/// The places for the results of a batch's writes of collections, in order.
fn results(batch: &mut Batch) -> impl Iterator<Item = &mut Option<Collection>> {
    let commits = batch.commands.iter_mut().filter_map(|command| {
        let Command::Cache(
            CacheCommand::Commit(commit) | CacheCommand::CommitAnswers { commit, .. },
        ) = command
        else {
            return None;
        };
        Some(&mut commit.collections)
    });
    commits.flatten().map(|write| &mut write.result)
}

impl Drop for DecodedGuard {
    fn drop(&mut self) {
        self.batches.take(&self.content);
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::{
        ShardTime, Timestamp,
        cache::{
            collection::Edits,
            id::Kind,
            store::commit::{CollectionWrite, Commit, Origin},
        },
    };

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
        let guards = [(&first, 1), (&second, 2)];
        let guards = guards.map(|(content, at)| batches.decode(content, batch(at)).unwrap());
        assert_eq!(batches.take(&of_next_leader), None);
        assert_eq!(batches.take(&BatchBytes(first.0.slice(..5))), None);
        assert_eq!(batches.take(&second), Some(batch(2)));
        drop(guards);
        assert!(batches.0.lock().is_empty());
    }

    #[test]
    fn results_reach_the_machine_also_if_their_entry_is_read_from_the_log() {
        let write = |step, result| CollectionWrite {
            step,
            origin: Origin::Empty,
            edits: Edits::default(),
            result,
        };
        let commit = Commit {
            collections: vec![write(0, None), write(1, Some(Collection::new(Kind::Set)))],
            ..Commit::default()
        };
        let batch = Batch {
            at: ShardTime(1),
            wall: Timestamp(0),
            commands: vec![Command::Expire, commit.into_command().into()],
        };
        let (batches, content) = (
            Arc::<DecodedBatches>::default(),
            BatchBytes::new(&batch, &[]),
        );
        let _guard = batches.decode(&content, batch.clone()).unwrap();
        let copy = BatchBytes(content.0.to_vec().into());
        assert_eq!(batches.take(&copy), Some(batch));
    }
}
