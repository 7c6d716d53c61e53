//! Queues come, change and go.
//!
//! Invariants: a shard goes by the latest revision; a queue that was removed never comes back. What it
//! held is dropped in steps, by [`super::QueueCommand::ExpireDue`]; nothing of it can be used meanwhile.

use std::{ops::Bound, sync::Arc};

use super::{
    Definition, Known, QueueEffect, QueueRefusal, QueueReply, Queues,
    id::{
        ConsumerEpoch, MessageId, MoveNumber, PartitionId, PartitionNumber, ProducerEpoch, QueueId,
        Sequence,
    },
    index::Due,
    message::End,
    window::Numberer,
};
use crate::{collections::cow_map::CowMap, types::id::ShardTime};

/// When a removed queue is due to be swept: at once.
pub(super) const AT_ONCE: ShardTime = ShardTime(0);

impl Queues {
    pub(super) fn set(
        &mut self,
        queue: QueueId,
        revision: u64,
        definition: Definition,
    ) -> Result<QueueReply, QueueRefusal> {
        if self.gone.contains(queue.0) {
            return Err(QueueRefusal::QueueGone { queue });
        }
        if let Some(known) = self.definitions.get(&queue) {
            if revision <= known.revision {
                return Ok(QueueReply::Done);
            }
            let Definition { partitions, .. } = *known.definition;
            if partitions != definition.partitions || known.definition.hosted != definition.hosted {
                return Err(QueueRefusal::FixedPartitions { partitions });
            }
        }
        let known = Known {
            revision,
            definition: Arc::new(definition),
        };
        self.definitions.insert(queue, known);
        let partitions: Vec<_> = self.partitions_of(queue).collect();
        self.touched.extend(partitions);
        Ok(QueueReply::Done)
    }

    pub(crate) fn remove_all(&mut self) {
        let all: Vec<_> = self.definitions.iter().map(|(id, _)| *id).collect();
        for queue in all {
            self.remove(queue);
        }
    }

    /// True if a queue that exists has ever had a message here.
    pub(crate) fn were_used(&self) -> bool {
        self.partitions.iter().any(|(id, partition)| {
            partition.last_sequence.0 > 0 && self.definitions.contains_key(&id.queue)
        })
    }

    pub(super) fn remove(&mut self, queue: QueueId) -> QueueReply {
        if !self.gone.insert(queue.0) {
            return QueueReply::Done;
        }
        if self.definitions.remove(&queue).is_some() {
            self.effects.push(QueueEffect::Removed { queue });
        }
        let partitions: Vec<_> = self.partitions_of(queue).collect();
        if !partitions.is_empty() {
            self.index.set_due(AT_ONCE, Due::Sweep(queue), true);
        }
        for id in partitions {
            self.time_retention(id);
        }
        QueueReply::Done
    }

    /// The partitions of a queue that were ever used here.
    pub(super) fn partitions_of(&self, queue: QueueId) -> impl Iterator<Item = PartitionId> + '_ {
        let number = PartitionNumber(0);
        let first = PartitionId { queue, number };
        let partitions = self.partitions.range_from(Bound::Included(&first));
        let of_queue = partitions.take_while(move |(id, _)| id.queue == queue);
        of_queue.map(|(id, _)| *id)
    }

    /// Drops at most so many of the things that a removed queue has left, and says how many it did.
    pub(super) fn sweep(&mut self, queue: QueueId, most: usize) -> usize {
        let mut swept = 0;
        while swept < most {
            let Some(id) = self.partitions_of(queue).next() else {
                self.index.set_due(AT_ONCE, Due::Sweep(queue), false);
                break;
            };
            swept += self.sweep_partition(id, most - swept);
        }
        swept
    }

    /// The same for one partition, whose core goes last.
    ///
    /// Each kind of thing is listed once. During a snapshot, a search for the first passes over all that were dropped.
    fn sweep_partition(&mut self, id: PartitionId, most: usize) -> usize {
        let first = (id, Sequence(0));
        let rows: Vec<_> = self.rows.keys_from(first).take(most).collect();
        let mut left = most - rows.len();
        for at in rows {
            self.drop_message(at, End::Purged);
        }
        for sequence in take_keys(&self.leases, &first, &mut left) {
            self.drop_message((id, sequence), End::Purged);
        }
        while left > 0
            && let Some(plain) = self.partitions.get(&id).and_then(|core| core.ready.first())
        {
            self.drop_message((id, Sequence(plain)), End::Purged);
            left -= 1;
        }
        for number in take_keys(&self.follow_ups, &(id, MoveNumber(0)), &mut left) {
            self.remove_follow_up(id, number);
        }
        for consumer in take_keys(&self.consumers, &(id, ConsumerEpoch(0)), &mut left) {
            self.forget_consumer(id, consumer);
        }
        let least = (id, Numberer::Producer(ProducerEpoch(0)));
        for of in take_keys(&self.windows, &least, &mut left) {
            self.forget_window(id, of);
        }
        if let Ok(least) = MessageId::new("\0") {
            for message in take_keys(&self.ids, &(id, least), &mut left) {
                self.forget_id(id, message);
            }
        }
        if left > 0 {
            self.partitions.remove(&id);
            left -= 1;
        }
        most - left
    }
}

/// Up to `left` keys of one partition, from the `first` on. Takes their number off `left`.
fn take_keys<K: Ord + Clone, V: Clone>(
    map: &CowMap<(PartitionId, K), V>,
    first: &(PartitionId, K),
    left: &mut usize,
) -> Vec<K> {
    let entries = map.range_from(Bound::Included(first)).take(*left);
    let entries = entries.take_while(|(key, _)| key.0 == first.0);
    let keys: Vec<K> = entries.map(|(key, _)| key.1.clone()).collect();
    *left -= keys.len();
    keys
}
