//! A set of messages that takes a few bits for each.
//!
//! Invariant: no partition has an empty set.

use std::collections::BTreeMap;

use super::{
    id::{PartitionId, Sequence},
    row::MessageAt,
};
use crate::collections::sequence_set::SequenceSet;

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct MessageSet(BTreeMap<PartitionId, SequenceSet>);

impl MessageSet {
    /// Puts a message in or takes it out. False if it was so already.
    pub(crate) fn set(&mut self, (id, sequence): MessageAt, is_in: bool) -> bool {
        let sequences = self.0.entry(id).or_default();
        if is_in {
            return sequences.insert(sequence.0);
        }
        let was_in = sequences.remove(sequence.0);
        if sequences.len() == 0 {
            self.0.remove(&id);
        }
        was_in
    }

    pub(crate) fn contains(&self, (id, sequence): MessageAt) -> bool {
        self.0.get(&id).is_some_and(|it| it.contains(sequence.0))
    }

    pub(crate) fn first(&self, id: PartitionId) -> Option<Sequence> {
        self.0.get(&id)?.first().map(Sequence)
    }

    /// The next message of the same partition.
    pub(crate) fn after(&self, (id, sequence): MessageAt) -> Option<MessageAt> {
        let next = self.0.get(&id)?.at_or_after(sequence.0.checked_add(1)?)?;
        Some((id, Sequence(next)))
    }
}
