//! What a queue still delivers once it may take no more memory.
//!
//! A lease takes memory, and a plain message gets a row when its delivery fails. A failure cannot be refused, so the leader
//! logs which queues have taken their share, and these lease less. Until it first does, all queues of the shard share
//! [`MAX_ROWS`] and [`MAX_IDS`].
//!
//! Invariant: the limits decide whether a message is leased, and never what its settlement does. Only stored entries
//! with [`super::QueueCommand::LimitRows`] deny a failed message its row.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    MAX_IDS, MAX_ROWS, QueueReply, Queues,
    id::{PartitionId, QueueId},
    row::MessageAt,
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, fields, sections},
    collections::sequence_set::SequenceSet,
};

/// The tag of the queues that get no rows, in a snapshot.
const ROW_LIMITS_SECTION: u8 = 120;
/// The same of the [`LeaseLimits`].
const LEASE_LIMITS_SECTION: u8 = 127;
/// Most queues that [`LimitedQueues`] names: as many as a cluster can have, so that one tenant's queues never stop the others.
pub const MAX_LIMITED_QUEUES: usize = 100_000;
/// A partition of such a queue leases no message while it has so many leases, and no plain one while so many have got a row
/// by failing. Together they take about a MiB, and are enough to drain it.
pub const MAX_LIMITED_LEASES: u64 = 1_024;

/// The queues that have taken their share of memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitedQueues {
    /// True if all have.
    pub all: bool,
    /// At most [`MAX_LIMITED_QUEUES`].
    pub queues: BTreeSet<QueueId>,
}

fields!(LimitedQueues { all, queues } check check_count);

fn check_count(limits: &LimitedQueues) -> Result<(), DecodeError> {
    let (count, most) = (limits.queues.len() as u64, MAX_LIMITED_QUEUES as u64);
    check_bounds("number of limited queues", count, 0, most)
}

impl LimitedQueues {
    fn contains(&self, queue: QueueId) -> bool {
        self.all || self.queues.contains(&queue)
    }
}

/// The limited queues, and the failures that count against their limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LeaseLimits {
    queues: LimitedQueues,
    /// The messages that have got a row by failing since their queue is limited. No set is empty. A count would not do:
    /// older rows that go may be smaller than those that would replace them.
    failed: BTreeMap<PartitionId, SequenceSet>,
}

fields!(LeaseLimits { queues, failed });

impl LeaseLimits {
    pub(super) fn apply_to(&self, queue: QueueId) -> bool {
        self.queues.contains(queue)
    }

    /// True if a partition may lease plain messages. Those with a row need no other, so they always go on.
    pub(super) fn admit_plain(&self, id: PartitionId) -> bool {
        let failed = self.failed.get(&id);
        failed.is_none_or(|failed| failed.len() < MAX_LIMITED_LEASES)
    }

    /// A plain message has got a row by failing.
    pub(super) fn note_failure(&mut self, (id, sequence): MessageAt) {
        if self.apply_to(id.queue) {
            self.failed.entry(id).or_default().insert(sequence.0);
        }
    }

    /// A message is gone, or begins anew.
    pub(super) fn forget_failure(&mut self, (id, sequence): MessageAt) {
        if let Some(failed) = self.failed.get_mut(&id)
            && failed.remove(sequence.0)
            && failed.len() == 0
        {
            self.failed.remove(&id);
        }
    }
}

impl Queues {
    /// True if the leader is to log these limits: they differ from the present ones, stored entries have left queues
    /// without rows, or the shared bounds come near.
    #[must_use]
    pub fn needs_lease_limits(&self, wanted: &LimitedQueues) -> bool {
        let bounds_rows = if let Some(stored) = &self.row_limits {
            *stored != LimitedQueues::default()
        } else {
            let most = self.rows.len().max(self.failures.suspects.len());
            most > MAX_ROWS / 2 || self.ids.len() > MAX_IDS / 2
        };
        bounds_rows || self.lease_limits.queues != *wanted
    }

    pub(super) fn limit_leases(&mut self, queues: LimitedQueues) -> QueueReply {
        self.row_limits = Some(LimitedQueues::default());
        let failed = &mut self.lease_limits.failed;
        self.touched.extend(failed.keys());
        failed.retain(|id, _| queues.contains(id.queue));
        self.lease_limits.queues = queues;
        QueueReply::Done
    }

    pub(super) fn limit_rows(&mut self, queues: LimitedQueues) -> QueueReply {
        self.row_limits = Some(queues);
        QueueReply::Done
    }

    /// True if a partition may lease another message.
    pub(super) fn admits_lease(&self, id: PartitionId) -> bool {
        let is_limited = self.lease_limits.apply_to(id.queue) || self.gets_no_rows(id.queue);
        let leased = || self.partitions.get(&id).map_or(0, |it| it.counts.leased);
        !is_limited || leased() < MAX_LIMITED_LEASES
    }

    /// True if so many rows or ids would pass a bound that all queues of the shard still share.
    pub(super) const fn exceeds_shared(&self, count: usize, bound: usize) -> bool {
        self.row_limits.is_none() && count > bound
    }

    /// True if a failed delivery may add one to the shard's `present` rows or suspects. It always may once the leader has
    /// logged [`super::QueueCommand::LimitLeases`].
    pub(super) fn admits_failure(&self, queue: QueueId, present: usize) -> bool {
        !self.gets_no_rows(queue) && !self.exceeds_shared(present + 1, MAX_ROWS)
    }

    /// True if a stored [`super::QueueCommand::LimitRows`] applies to a queue.
    pub(super) fn gets_no_rows(&self, queue: QueueId) -> bool {
        let limits = self.row_limits.as_ref();
        limits.is_some_and(|limits| limits.contains(queue))
    }

    /// Appends the optional section of a shard's snapshot that says which queues get no rows.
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

    /// Appends the optional section of a shard's snapshot that says which queues lease less.
    pub fn encode_lease_limits(&self, out: &mut dyn Sink) {
        sections::encode(LEASE_LIMITS_SECTION, &self.lease_limits, out);
    }

    /// Reads what [`Self::encode_lease_limits`] wrote.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn decode_lease_limits(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.lease_limits = sections::decode(LEASE_LIMITS_SECTION, input)?;
        Ok(())
    }
}
