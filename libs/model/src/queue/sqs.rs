//! Messages that a client of Amazon SQS has received.
//!
//! Such a client may finish its job after the timeout. So a message without a key is not given up when its last try ends,
//! but when it would be delivered again.
//!
//! Invariant: a time of a first receive is kept only for a message that is leased, has a row or is a suspect, and those
//! are bounded.

use super::{
    Definition, Queues,
    command::DeathReason,
    id::{ConsumerId, OrderingKey, PartitionId, Sequence},
    row::{MessageAt, Standing},
};
use crate::{
    codec::{DecodeError, Reader, Sink, sections},
    types::id::{Millis, Timestamp},
};

/// The tag of the times of first receives in a snapshot.
const SECTION: u8 = 21;
/// Holds leases that were renewed after their end, when their own consumer may be gone. No client has this id.
const LATE_RENEWALS: ConsumerId = ConsumerId(0);

impl Queues {
    /// When a client of Amazon SQS first received a message.
    #[must_use]
    pub fn first_received(&self, at: (PartitionId, Sequence)) -> Option<Timestamp> {
        self.first_received.get(&at).copied()
    }

    /// A delivery is given back. If it was the first, nobody has received the message.
    pub(super) fn undo_first_receive(&mut self, at: MessageAt) {
        if self.first_received.contains_key(&at)
            && self.rows.get(&at).is_none_or(|row| row.attempts == 0)
            && !self.failures.suspects.contains_key(&at)
        {
            self.first_received.remove(&at);
        }
    }

    /// Once a key's batch is over, gives up those of it that have had their last try, in their order. They cannot be
    /// settled late, so they need not wait for a receive.
    pub(super) fn give_up_batch(
        &mut self,
        definition: &Definition,
        id: PartitionId,
        key: &OrderingKey,
    ) {
        // A dead letter may keep its key busy too.
        while !self.index.keys.is_busy(id, key.hash())
            && let Some(first) = self.index.keys.next((id, Sequence(0)), key.hash())
        {
            if !self.give_up_if_exhausted(definition, (id, first)) {
                break;
            }
        }
    }

    /// Gives up a ready message that has had its last try, and says whether it did.
    pub(super) fn give_up_if_exhausted(&mut self, definition: &Definition, at: MessageAt) -> bool {
        let is_exhausted = self.rows.get(&at).is_some_and(|row| {
            row.attempts >= definition.max_deliveries && self.first_received.contains_key(&at)
        });
        if is_exhausted && let Some(lifted) = self.lift(at) {
            self.failures.suspects.remove(&at);
            self.die(definition, lifted, DeathReason::MaxDeliveries);
        }
        is_exhausted
    }

    /// Puts a waiting message without a key in flight again, as part of its last try. False if there is no room.
    pub(super) fn resume_lease(
        &mut self,
        definition: &Definition,
        at: MessageAt,
        by: Millis,
    ) -> bool {
        if !self.admits_lease(at.0) {
            return false;
        }
        let known = self.index.consumers.get(&(at.0, LATE_RENEWALS)).copied();
        let Some(consumer) = known.or_else(|| self.new_consumer(at.0, LATE_RENEWALS).ok()) else {
            return false;
        };
        self.hear_of(at.0, consumer);
        self.touched.insert(at.0);
        if self.rows.contains_key(&at)
            && let Some(mut lifted) = self.lift(at)
        {
            // The try is counted again when this lease runs out.
            let counted = u32::from(definition.count_timeouts);
            lifted.row.attempts = lifted.row.attempts.saturating_sub(counted);
            self.stand(lifted, Standing::Ready);
        }
        self.lease(at, consumer, self.entry.at.plus(by)).is_some()
    }

    /// Appends the optional section of a shard's snapshot that holds the times of first receives.
    pub fn encode_first_receives(&self, out: &mut dyn Sink) {
        let all: Vec<_> = self.first_received.iter().collect();
        sections::encode(SECTION, &all, out);
    }

    /// Reads what [`Self::encode_first_receives`] wrote.
    ///
    /// # Errors
    /// If it is malformed, or about other messages than these.
    pub fn decode_first_receives(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        let all: Vec<(MessageAt, Timestamp)> = sections::decode(SECTION, input)?;
        let is_there = |at| {
            self.rows.contains_key(at)
                || self.leases.contains_key(at)
                || self.failures.suspects.contains_key(at)
        };
        if !all.is_sorted_by(|one, next| one.0 < next.0) || !all.iter().all(|(at, _)| is_there(at))
        {
            return Err(DecodeError::Inconsistent {
                what: "a receive that is out of order, or of a message that is not there",
            });
        }
        for (at, time) in all {
            self.first_received.insert(at, time);
        }
        Ok(())
    }
}
