//! Settling a message whose lease may be over, as Amazon SQS allows.
//!
//! Invariants: only a message that was delivered before is settled; a consumer that loses a lease by it is told.

use super::{
    Definition, QueueEffect, QueueRefusal, QueueReply, Queues,
    command::{MessageVerdict, Settlement},
    id::PartitionId,
    message::End,
    row::{MessageAt, Standing},
};
use crate::types::id::Millis;

impl Queues {
    pub(super) fn settle_by_sequence(
        &mut self,
        id: PartitionId,
        verdicts: &[MessageVerdict],
    ) -> Result<QueueReply, QueueRefusal> {
        let definition = self.definition(id)?;
        let counts = verdicts
            .iter()
            .map(|verdict| u32::from(self.settle_message(&definition, id, verdict)));
        Ok(QueueReply::Settled(counts.collect()))
    }

    fn settle_message(
        &mut self,
        definition: &Definition,
        id: PartitionId,
        verdict: &MessageVerdict,
    ) -> bool {
        let at = (id, verdict.sequence);
        let lease = self.leases.get(&at).copied();
        let is_own =
            lease.is_some_and(|it| (it.consumer, it.number) == (verdict.consumer, verdict.number));
        let is_late = !is_own && matches!(verdict.settlement, Settlement::Extend { .. });
        // It would bring back an attempt that has timed out.
        if is_late && definition.retry.attempt_timeout.is_some() {
            return false;
        }
        let Some(lease) = lease else {
            return self.settle_waiting(definition, at, verdict.settlement);
        };
        self.settle_one(definition, at, verdict.settlement);
        if !is_own && !self.leases.contains_key(&at) {
            self.effects.push(QueueEffect::Lapsed {
                partition: id,
                consumer: lease.consumer,
                number: lease.number,
            });
        }
        true
    }

    /// Its last try has been counted already, so no other one is.
    fn settle_waiting(
        &mut self,
        definition: &Definition,
        at: MessageAt,
        settlement: Settlement,
    ) -> bool {
        let row = self.rows.get(&at);
        let row = row.as_deref();
        let waits =
            row.is_none_or(|row| matches!(row.standing, Standing::Ready | Standing::Retrying(_)));
        let was_delivered =
            row.is_some_and(|row| row.attempts > 0) || self.failures.suspects.contains_key(&at);
        if !waits || !was_delivered {
            return false;
        }
        let has_key = self.row(at).is_some_and(|row| row.key.is_some());
        let delay = match settlement {
            Settlement::Ack => return self.drop_message(at, End::Acked),
            Settlement::Extend { by } if self.first_received(at).is_some() && !has_key => {
                return self.resume_lease(definition, at, by);
            }
            // It has got its backoff already.
            Settlement::Nack { delay: Millis(0) } if definition.retry.has_backoff() => return true,
            Settlement::Nack { delay } | Settlement::Extend { by: delay } => delay,
            Settlement::Backoff | Settlement::Reject | Settlement::GiveBack => return false,
        };
        // A plain message would need a row, for which there may be no room; another message may hold its key.
        if row.is_none() || has_key {
            return false;
        }
        let standing = match delay.0 {
            0 => Standing::Ready,
            _ => Standing::Retrying(self.entry.at.plus(delay)),
        };
        if let Some(lifted) = self.lift(at) {
            self.stand(lifted, standing);
        }
        true
    }
}
