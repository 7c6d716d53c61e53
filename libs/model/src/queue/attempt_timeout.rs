//! Ends leases at their queue's attempt timeout, however often they are extended.
//!
//! Such a lease runs out like any other, because a shard cannot tell a handler that hangs from a message that was only
//! prefetched. Clients can, and report the failure shortly before.
//!
//! Invariant: only a lease that is there has a start.

use super::{
    Definition, Queues,
    failure::ErrorText,
    id::{ConsumerEpoch, DeliveryNumber, PartitionId},
    row::MessageAt,
};
use crate::{
    codec::{DecodeError, Reader, Sink, sections},
    collections::allocation::entry,
    types::id::{Millis, ShardTime},
};

/// The error text of a message whose attempt has reached the timeout.
pub const ATTEMPT_TIMED_OUT: &str = "the attempt timed out";
/// The tag of the starts of leases in a snapshot.
const SECTION: u8 = 124;
/// Memory of one of them.
const START_BYTES: u64 = entry::<MessageAt, ShardTime>();

impl Queues {
    /// The attempt at a message counts from this time.
    pub(super) fn set_lease_start(&mut self, at: MessageAt, start: ShardTime) {
        if !self.lease_starts.contains_key(&at) {
            self.index.count_bytes(at.0.queue, START_BYTES, true);
        }
        self.lease_starts.insert(at, start);
    }

    pub(super) fn forget_lease_start(&mut self, at: MessageAt) {
        // Every acknowledgement comes here.
        if self.lease_starts.len() > 0 && self.lease_starts.remove(&at).is_some() {
            self.index.count_bytes(at.0.queue, START_BYTES, false);
        }
    }

    /// When the attempt at a leased message times out; none if it never does.
    pub(super) fn attempt_end(&self, at: MessageAt) -> Option<ShardTime> {
        let start = self.lease_starts.get(&at)?;
        let definition = &self.definitions.get(&at.0.queue)?.definition;
        Some(start.plus(definition.retry.attempt_timeout?))
    }

    /// A lease ends so much later than now, or with its attempt. One from before the queue had a timeout counts from now.
    pub(super) fn renew(&mut self, definition: &Definition, at: MessageAt, by: Millis) {
        let now = self.entry.at;
        if definition.retry.attempt_timeout.is_some() && !self.lease_starts.contains_key(&at) {
            self.set_lease_start(at, now);
        }
        let (wanted, end) = (now.plus(by), self.attempt_end(at));
        self.extend_lease(at, end.map_or(wanted, |end| end.min(wanted)));
    }

    /// Deliveries that are sent again, as after a change of leaders, get their whole time: no handler has had them yet.
    pub(super) fn restart_attempts(
        &mut self,
        definition: &Definition,
        (id, consumer): (PartitionId, ConsumerEpoch),
        from: DeliveryNumber,
    ) {
        if definition.retry.attempt_timeout.is_none() {
            return;
        }
        let missed = self.deliveries_of(id, consumer, from);
        let missed: Vec<_> = missed.map(|(_, sequence)| (id, sequence)).collect();
        for at in missed {
            self.set_lease_start(at, self.entry.at);
            self.renew(definition, at, definition.visibility);
        }
    }

    pub(super) fn note_timeout(&mut self, at: MessageAt) {
        if let Some(text) = ErrorText::truncated(ATTEMPT_TIMED_OUT) {
            self.note_error(at, text);
        }
    }

    /// Appends the optional section of a shard's snapshot that holds the starts of leases.
    pub fn encode_lease_starts(&self, out: &mut dyn Sink) {
        let all: Vec<_> = self.lease_starts.iter().collect();
        sections::encode(SECTION, &all, out);
    }

    /// Reads what [`Self::encode_lease_starts`] wrote.
    ///
    /// # Errors
    /// If it is malformed, or about other leases than these.
    pub fn decode_lease_starts(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        let all: Vec<(MessageAt, ShardTime)> = sections::decode(SECTION, input)?;
        if !all.is_sorted_by(|one, next| one.0 < next.0)
            || !all.iter().all(|(at, _)| self.leases.contains_key(at))
        {
            return Err(DecodeError::Inconsistent {
                what: "a start that is out of order, or of a lease that is not there",
            });
        }
        for (at, start) in all {
            self.set_lease_start(at, start);
        }
        Ok(())
    }
}
