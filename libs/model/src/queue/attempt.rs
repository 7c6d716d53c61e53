//! Which leases answer a receive that a client of Amazon SQS may repeat, by its `ReceiveRequestAttemptId`.
//!
//! Invariant: only a lease that is there belongs to an attempt, and only until it is extended for another reason. So an
//! attempt of which a message was settled is incomplete.

use super::{
    QueueAnswer, QueueRefusal, QueueReply, Queues,
    command::{Settlement, Verdict},
    id::{ConsumerEpoch, DeliveryNumber, PartitionId, PartitionNumber, QueueId, Sequence},
    query::MessageView,
    row::MessageAt,
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, fields, sections},
    types::{
        id::{Millis, ShardTime, Timestamp},
        page::MAX_PAGE,
    },
};

/// The tag of the attempts in a snapshot.
const SECTION: u8 = 121;

/// One receive, in all partitions of its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReceiveAttempt {
    /// When it was first answered. No command reads it.
    pub at: Timestamp,
    /// A hash of the id that its client gave it.
    pub id: u64,
    /// How many messages it has got.
    pub messages: u32,
}

fields!(ReceiveAttempt { at, id, messages });

/// A leased message of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempted {
    /// The attempt.
    pub attempt: ReceiveAttempt,
    /// Where the message is.
    pub partition: PartitionId,
    /// The message, with its lease.
    pub message: MessageView,
    /// When a client of Amazon SQS first received it.
    pub first_received: Option<Timestamp>,
    /// The shard's time: its age counts up to it.
    pub now: ShardTime,
}

fields!(Attempted {
    attempt,
    partition,
    message,
    first_received,
    now
});

impl Queues {
    pub(super) fn extend_for_attempt(
        &mut self,
        id: PartitionId,
        consumer: ConsumerEpoch,
        numbers: &[DeliveryNumber],
        by: Millis,
        attempt: ReceiveAttempt,
    ) -> Result<QueueReply, QueueRefusal> {
        let verdicts = numbers.iter().map(|&number| Verdict {
            from: number,
            to: number,
            settlement: Settlement::Extend { by },
        });
        let reply = self.settle(id, consumer, &verdicts.collect::<Vec<_>>())?;
        for number in numbers {
            if let Some(at) = self.leased(id, consumer, *number) {
                self.join_attempt(at, attempt);
            }
        }
        Ok(reply)
    }

    fn join_attempt(&mut self, at: MessageAt, attempt: ReceiveAttempt) {
        self.attempts.insert(at, attempt);
        self.index.attempts.insert((at.0.queue, attempt.id, at));
    }

    /// A lease has ended or changed.
    pub(super) fn leave_attempt(&mut self, at: MessageAt) {
        // Every acknowledgement comes here.
        if self.attempts.len() > 0
            && let Some(attempt) = self.attempts.remove(&at)
        {
            self.index.attempts.remove(&(at.0.queue, attempt.id, at));
        }
    }

    pub(super) fn view_attempt(&self, queue: QueueId, id: u64) -> QueueAnswer {
        let number = PartitionNumber(0);
        let first = (queue, id, (PartitionId { queue, number }, Sequence(0)));
        let all = self.index.attempts.range(first..);
        let all = all.take_while(|it| (it.0, it.1) == (queue, id));
        let views = all.filter_map(|(.., at)| {
            Some(Attempted {
                attempt: *self.attempts.get(at)?,
                partition: at.0,
                message: self.view_message(*at)?,
                first_received: self.first_received(*at),
                now: self.entry.at,
            })
        });
        QueueAnswer::Attempted(views.take(MAX_PAGE as usize).collect())
    }

    /// Appends the optional section of a shard's snapshot that holds the attempts.
    pub fn encode_attempts(&self, out: &mut dyn Sink) {
        let all: Vec<_> = self.attempts.iter().collect();
        sections::encode(SECTION, &all, out);
    }

    /// Reads what [`Self::encode_attempts`] wrote.
    ///
    /// # Errors
    /// If it is malformed, or about other leases than these.
    pub fn decode_attempts(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        let all: Vec<(MessageAt, ReceiveAttempt)> = sections::decode(SECTION, input)?;
        if !all.is_sorted_by(|one, next| one.0 < next.0)
            || !all.iter().all(|(at, _)| self.leases.contains_key(at))
        {
            return Err(DecodeError::Inconsistent {
                what: "a receive attempt that is out of order, or of a lease that is not there",
            });
        }
        for (at, attempt) in all {
            self.join_attempt(at, attempt);
        }
        Ok(())
    }
}
