//! How much memory each queue takes in a shard.
//!
//! Invariant: the sizes are estimates for the leader, and decide nothing here.

use super::{
    Definition, Known, Queues,
    ballast::{ENTRY_BYTES, KEY_ENTRY_BYTES, REDRIVABLE_BYTES},
    id::{PartitionId, PartitionNumber, QueueId},
    partition::Partition,
    row::Row,
};
use crate::collections::allocation::{entry, map, shared};

/// Memory of a row in its chunk, in bytes.
const ROW_BYTES: u64 = 52;
/// What a key, a TTL or an origin adds: the row is boxed.
const BOX_BYTES: u64 = 160;
/// Memory of a key's text beside its bytes.
const TEXT_BYTES: u64 = 32;
/// Memory of a plain message's key: its hash, and its entry in the order of that key.
pub(super) const PLAIN_KEY_BYTES: u64 = 27;
/// Memory of a block of such hashes beside them.
pub(super) const HASH_BLOCK_BYTES: u64 = 150;
/// Memory of a remembered id, without its text.
pub(super) const ID_BYTES: u64 = 230;
/// Memory of a lease.
const LEASE_BYTES: u64 = 280;
/// Memory of the first nodes of a partition's trees, which it has from its first message on.
const ROOT_BYTES: u64 = 430;
/// What these trees take more while it has a message.
const FIRST_BLOCK_BYTES: u64 = 360;
/// Memory of a consumer of a partition.
const CONSUMER_BYTES: u64 = 290;
/// The same of a producer.
const PRODUCER_BYTES: u64 = 630;

/// Memory of a row with its entries in the indexes, or the ballast for them.
pub(super) fn row_bytes(row: &Row) -> u64 {
    let key = row.key.as_ref().map_or(0, |key| match key.as_str().len() {
        0 => 2 * KEY_ENTRY_BYTES,
        len => 2 * KEY_ENTRY_BYTES + TEXT_BYTES + len as u64,
    });
    let boxed = if row.is_small() { 0 } else { BOX_BYTES };
    let timer = row.expires.map_or(0, |_| ENTRY_BYTES);
    let origin = row.origin.map_or(0, |_| REDRIVABLE_BYTES);
    ROW_BYTES + ENTRY_BYTES + boxed + key + timer + origin
}

/// What a partition takes beside its messages.
const fn fixed_bytes(partition: &Partition) -> u64 {
    let (counts, was_used) = (partition.counts, partition.last_sequence.0 > 0);
    let clients = counts.consumers * CONSUMER_BYTES + counts.producers * PRODUCER_BYTES;
    let trees = match (was_used, counts.length()) {
        (false, _) => 0,
        (true, 0) => ROOT_BYTES,
        (true, _) => ROOT_BYTES + FIRST_BLOCK_BYTES,
    };
    entry::<PartitionId, Partition>() + clients + trees
}

impl Queues {
    /// About how many bytes of memory the queues take. A queue may come more than once: add its sizes up.
    pub fn memory_by_queue(&self) -> impl Iterator<Item = (QueueId, u64)> + '_ {
        let places = self.partitions.iter().map(|(id, partition)| {
            let bytes = partition.bodies.size() + partition.counts.leased * LEASE_BYTES;
            let tail = self.tail_bytes(*id, &partition.tail);
            (id.queue, bytes + tail + fixed_bytes(partition))
        });
        let rows = self.index.bytes.iter();
        let definitions = self.definitions.iter().map(|(queue, known)| {
            let hosted = map::<PartitionNumber, ()>(known.definition.hosted.len());
            let own = entry::<QueueId, Known>() + shared(size_of::<Definition>());
            (*queue, own + hosted)
        });
        definitions
            .chain(places)
            .chain(rows.map(|(queue, bytes)| (*queue, *bytes)))
    }

    /// The part of that which the indexed keys of plain messages take.
    pub fn key_memory_by_queue(&self) -> impl Iterator<Item = (QueueId, u64)> + '_ {
        let bytes = |id| self.index.keys.indexed_count(id) * PLAIN_KEY_BYTES;
        let partitions = self.partitions.iter();
        partitions.map(move |(id, _)| (id.queue, bytes(*id)))
    }
}

#[cfg(test)]
mod tests;
