//! How much of the disk each queue takes in a shard.
//!
//! Invariant: the sizes are estimates for the leader, and decide nothing here.

use super::{Queues, id::QueueId};

/// What a message takes in the log beside its body, in bytes.
const MESSAGE_BYTES: u64 = 32;

impl Queues {
    /// About how many bytes the messages of each partition take, with its queue.
    pub fn disk_by_queue(&self) -> impl Iterator<Item = (QueueId, u64)> + '_ {
        self.partitions.iter().map(|(id, partition)| {
            let counts = partition.counts;
            let bodies = counts.bytes + partition.follow_up_bytes;
            let messages = counts.length() + counts.follow_ups;
            (id.queue, bodies + messages * MESSAGE_BYTES)
        })
    }

    /// How many messages each partition has, and the bytes of their bodies, with its queue.
    pub fn messages_by_queue(&self) -> impl Iterator<Item = (QueueId, u64, u64)> + '_ {
        let partitions = self.partitions.iter();
        partitions.map(|(id, it)| (id.queue, it.counts.length(), it.counts.bytes))
    }
}
