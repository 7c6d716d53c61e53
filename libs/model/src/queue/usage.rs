//! How much memory each queue takes in a shard, and which queues may take no more.
//!
//! The leader refuses messages for a queue that has taken its share. But a plain message also gets a row when a delivery
//! fails, and that cannot be refused. So the leader logs which queues get no new rows. Until it first does,
//! all queues of the shard share [`MAX_ROWS`] and [`MAX_IDS`].
//!
//! Invariant: the sizes are estimates for the leader, and decide nothing here.

use std::collections::BTreeSet;

use super::{
    Definition, Known, MAX_IDS, MAX_ROWS, QueueReply, Queues,
    ballast::{ENTRY_BYTES, KEY_ENTRY_BYTES, REDRIVABLE_BYTES},
    id::{PartitionId, PartitionNumber, QueueId, Sequence},
    partition::Partition,
    row::{MessageAt, Row},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, fields, sections},
    collections::allocation::{entry, map, shared},
};

/// The tag of the [`RowLimits`] in a snapshot.
const ROW_LIMITS_SECTION: u8 = 120;
/// Most queues that [`RowLimits`] names: as many as a cluster can have, so that one tenant's queues never stop the others.
pub const MAX_LIMITED_QUEUES: usize = 100_000;
/// A partition of such a queue leases no message while it has so many leases: a quarter of a MiB, and enough to drain it.
pub const MAX_LIMITED_LEASES: u64 = 1_024;
/// With so many rows, it gives none even to a failed message that holds up others, or goes by a retry policy. They take half a MiB.
const MAX_LIMITED_ROWS: usize = 1_024;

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

/// Which queues may take no more memory for their deliveries. A plain message whose delivery fails gets no row, and is
/// delivered again at once. A partition has at most [`MAX_LIMITED_LEASES`], and the time of a first receive ends with its lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowLimits {
    /// True if none gets any.
    pub all: bool,
    /// At most [`MAX_LIMITED_QUEUES`].
    pub queues: BTreeSet<QueueId>,
}

fields!(RowLimits { all, queues } check check_count);

fn check_count(limits: &RowLimits) -> Result<(), DecodeError> {
    let (count, most) = (limits.queues.len() as u64, MAX_LIMITED_QUEUES as u64);
    check_bounds("number of limited queues", count, 0, most)
}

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

    /// True if the leader is to log these limits: they differ from the present ones, or the shared bounds come near.
    #[must_use]
    pub fn needs_row_limits(&self, wanted: &RowLimits) -> bool {
        match &self.row_limits {
            Some(present) => present != wanted,
            None => {
                let most = self.rows.len().max(self.failures.suspects.len());
                *wanted != RowLimits::default()
                    || most > MAX_ROWS / 2
                    || self.ids.len() > MAX_IDS / 2
            }
        }
    }

    pub(super) fn limit_rows(&mut self, limits: RowLimits) -> QueueReply {
        self.row_limits = Some(limits);
        QueueReply::Done
    }

    /// True if so many rows or ids would pass a bound that all queues of the shard still share.
    pub(super) const fn exceeds_shared(&self, count: usize, bound: usize) -> bool {
        self.row_limits.is_none() && count > bound
    }

    /// True if a failed delivery may add one to the shard's `present` rows or suspects.
    pub(super) fn admits_failure(&self, queue: QueueId, present: usize) -> bool {
        !self.is_limited(queue) && !self.exceeds_shared(present + 1, MAX_ROWS)
    }

    /// True if later messages of its key wait for a plain message. They may be what fills the node, and would wait for ever
    /// if it could not be given up.
    pub(super) fn holds_up_others(&self, at: MessageAt) -> bool {
        let key = self.hashes.get(at);
        key.is_some_and(|key| self.index.keys.next(at, key).is_some())
    }

    /// True if a partition has so few rows that a failed message may get one although its queue is limited.
    pub(super) fn has_spare_row(&self, id: PartitionId) -> bool {
        let mut rows = self.rows.keys_from((id, Sequence(0)));
        rows.nth(MAX_LIMITED_ROWS - 1).is_none()
    }

    /// True if a partition may lease another message.
    pub(super) fn admits_lease(&self, id: PartitionId) -> bool {
        let leased = || self.partitions.get(&id).map_or(0, |it| it.counts.leased);
        !self.is_limited(id.queue) || leased() < MAX_LIMITED_LEASES
    }

    /// True if the [`RowLimits`] apply to a queue.
    pub(super) fn is_limited(&self, queue: QueueId) -> bool {
        let limits = self.row_limits.as_ref();
        limits.is_some_and(|limits| limits.all || limits.queues.contains(&queue))
    }

    /// Appends the optional section of a shard's snapshot that holds the [`RowLimits`].
    pub fn encode_row_limits(&self, out: &mut dyn Sink) {
        sections::encode(ROW_LIMITS_SECTION, &self.row_limits, out);
    }

    /// Reads what [`Self::encode_row_limits`] wrote.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn decode_row_limits(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.row_limits = sections::decode(ROW_LIMITS_SECTION, input)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
