//! Finding out which message makes its consumers crash or hang.
//!
//! When a consumer dies, all its leases run out, also those of messages that it had only prefetched. So each of them
//! becomes a *suspect*, which is delivered alone: to a consumer that has nothing else.
//!
//! Invariant: a message is charged for a lease that ran out, and so given up, only if it was alone with its consumer.

use super::{
    Definition, QueueRefusal, QueueReply, Queues,
    id::{ConsumerEpoch, DeliveryNumber, PartitionId},
    row::{MessageAt, Standing},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, fields, tagged},
    types::id::{Millis, ShardTime},
};

/// For how long a message is delivered alone after its first lease ran out. Most consumers die for reasons that have
/// nothing to do with their messages, and hundreds of slow jobs, one at a time, would hold up the queue for hours.
pub const FIRST_ISOLATION: Millis = Millis(30_000);

/// A message whose lease has run out, and that no consumer has failed by itself since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Suspect {
    /// Until when it is delivered alone; none: always, because it has happened again.
    until: Option<ShardTime>,
    /// Leases that ran out while it was the oldest of several deliveries. A handler saw it then, so they count once it
    /// has proved to be the cause.
    uncounted: u32,
}

fields!(Suspect { until, uncounted });

/// What else the consumer has whose oldest delivery a message is, in all partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Oldest {
    /// Nothing.
    Alone,
    /// Later deliveries.
    OfSeveral,
}

tagged!(Oldest, "oldest delivery", {
    1 => Alone,
    2 => OfSeveral,
});

impl Queues {
    pub(super) fn mark_oldest(
        &mut self,
        id: PartitionId,
        consumer: ConsumerEpoch,
        number: DeliveryNumber,
        oldest: Oldest,
    ) -> Result<QueueReply, QueueRefusal> {
        self.definition(id)?;
        if let Some(at) = self.leased(id, consumer, number) {
            self.failures.oldest.insert(at, oldest);
        }
        Ok(QueueReply::Done)
    }

    /// The lease of a message has run out.
    pub(super) fn suspect(&mut self, definition: &Definition, at: MessageAt) {
        let before = self.failures.suspects.get(&at).copied();
        let first_received = self.first_received(at);
        let mut uncounted = before.map_or(0, |suspect| suspect.uncounted);
        let oldest = self.failures.oldest.get(&at).copied();
        uncounted = uncounted.saturating_add(oldest.is_some().into());
        if oldest == Some(Oldest::Alone) {
            self.fail(definition, at, Millis(0), std::mem::take(&mut uncounted));
        } else {
            self.partition(at.0).totals.failed += 1;
            self.give_back(at);
        }
        let row = self.rows.get(&at);
        let comes_again =
            row.is_none_or(|row| matches!(row.standing, Standing::Ready | Standing::Retrying(_)));
        let has_room = self.admits_failure(at.0.queue, self.failures.suspects.len());
        if comes_again && (before.is_some() || has_room) {
            let until = before
                .is_none()
                .then(|| self.entry.at.plus(FIRST_ISOLATION));
            let suspect = Suspect { until, uncounted };
            self.failures.suspects.insert(at, suspect);
            if let Some(time) = first_received {
                self.first_received.insert(at, time);
            }
        }
    }

    /// True if a lease of a message has run out, but only once.
    pub(super) fn is_first_suspect(&self, at: MessageAt) -> bool {
        let suspect = self.failures.suspects.get(&at);
        suspect.is_some_and(|suspect| suspect.until.is_some())
    }

    /// True if a message may only be delivered alone.
    pub(super) fn is_isolated(&self, at: MessageAt, now: ShardTime) -> bool {
        let suspect = self.failures.suspects.get(&at);
        suspect.is_some_and(|suspect| suspect.until.is_none_or(|until| now < until))
    }
}
