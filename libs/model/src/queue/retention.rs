//! Dropping messages that have been in their queue for too long.
//!
//! Sequences follow the times of publishing, so one timer per partition does, for its oldest message that waits. A plain
//! message stays plain.
//!
//! Invariant: between entries the timers follow from what is encoded, so a restored replica has the same ones.

use super::{
    Queues,
    id::{PartitionId, Sequence},
    index::Due,
    message::End,
};
use crate::types::id::ShardTime;

impl Queues {
    /// The oldest message that waits, and when its retention is over.
    fn first_retained(&self, id: PartitionId) -> Option<(Sequence, ShardTime)> {
        let retention = self.definitions.get(&id.queue)?.definition.retention?;
        let oldest = self.oldest_waiting(id)?;
        let since = match self.rows.get(&(id, oldest)) {
            Some(row) => row.since,
            None => self.partitions.get(&id)?.bodies.get(oldest)?.since,
        };
        Some((oldest, since.plus(retention)))
    }

    /// Sets the timer of a partition that may have changed.
    pub(super) fn time_retention(&mut self, id: PartitionId) {
        let due = self.first_retained(id).map(|(_, due)| due);
        let before = match due {
            Some(due) => self.index.retention.insert(id, due),
            None => self.index.retention.remove(&id),
        };
        if before == due {
            return;
        }
        if let Some(before) = before {
            self.index.set_due(before, Due::Retention(id), false);
        }
        if let Some(due) = due {
            self.index.set_due(due, Due::Retention(id), true);
        }
    }

    /// Sets the timers of all partitions.
    pub(super) fn restore_retention(&mut self) {
        let all: Vec<_> = self.partitions.iter().map(|(id, _)| *id).collect();
        for id in all {
            self.time_retention(id);
        }
    }

    /// A partition's timer is over. The message that it was set for may have gone since, in the entry in hand.
    pub(super) fn end_retention(&mut self, id: PartitionId) {
        if let Some((oldest, due)) = self.first_retained(id)
            && due <= self.entry.at
        {
            self.drop_message((id, oldest), End::Expired);
        }
        self.time_retention(id);
    }
}
