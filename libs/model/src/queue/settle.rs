//! What consumers say of their deliveries.
//!
//! Invariants: only a lease that is there is settled, by the consumer that has it; attempts are counted
//! when a try fails, not when one begins.

use super::{
    Definition, QueueRefusal, QueueReply, Queues,
    command::{DeathReason, Settlement, Verdict},
    id::{ConsumerEpoch, PartitionId},
    message::{End, Lifted},
    row::{MessageAt, Standing},
};
use crate::types::id::Millis;

impl Queues {
    pub(super) fn settle(
        &mut self,
        id: PartitionId,
        consumer: ConsumerEpoch,
        verdicts: &[Verdict],
    ) -> Result<QueueReply, QueueRefusal> {
        let definition = self.definition(id)?;
        if !self.consumers.contains_key(&(id, consumer)) {
            return Err(QueueRefusal::NoConsumer { consumer });
        }
        self.hear_of(id, consumer);
        let counts = verdicts.iter().map(|verdict| {
            // Nodes send one verdict for each delivery.
            if verdict.from == verdict.to {
                let Some(at) = self.leased(id, consumer, verdict.from) else {
                    return 0;
                };
                self.settle_one(&definition, at, verdict.settlement);
                return 1;
            }
            let deliveries = self.deliveries_of(id, consumer, verdict.from);
            let meant: Vec<_> = deliveries
                .take_while(|((.., number), _)| *number <= verdict.to)
                .map(|(_, sequence)| (id, sequence))
                .collect();
            for at in &meant {
                self.settle_one(&definition, *at, verdict.settlement);
            }
            // At most as many as a consumer may have.
            u32::try_from(meant.len()).unwrap_or(u32::MAX)
        });
        Ok(QueueReply::Settled(counts.collect()))
    }

    pub(super) fn settle_one(
        &mut self,
        definition: &Definition,
        at: MessageAt,
        settlement: Settlement,
    ) {
        match settlement {
            Settlement::Ack => {
                self.drop_message(at, End::Acked);
            }
            Settlement::Nack { delay } => self.fail(definition, at, delay, 1),
            Settlement::Backoff => self.retry(definition, at, Millis(0), true, 1),
            Settlement::Reject => {
                if let Some(lifted) = self.lift_failed(at, 1) {
                    self.die(definition, lifted, DeathReason::Rejected);
                }
            }
            Settlement::GiveBack => self.give_back(at),
            Settlement::Extend { by } => self.renew(definition, at, by),
        }
    }

    /// A try of a leased message failed, and it is charged so many.
    pub(super) fn fail(
        &mut self,
        definition: &Definition,
        at: MessageAt,
        delay: Millis,
        tries: u32,
    ) {
        self.retry(definition, at, delay, definition.retry.has_backoff(), tries);
    }

    /// The same. If it `backs_off`, a backoff stands in for a delay of 0.
    fn retry(
        &mut self,
        definition: &Definition,
        at: MessageAt,
        mut delay: Millis,
        backs_off: bool,
        tries: u32,
    ) {
        let Some(lifted) = self.lift_failed(at, tries) else {
            return;
        };
        let is_deferred = delay.0 == 0 && self.first_received(at).is_some();
        let is_exhausted = lifted.row.attempts >= definition.max_deliveries;
        if is_exhausted && !is_deferred {
            self.die(definition, lifted, DeathReason::MaxDeliveries);
            return;
        }
        if backs_off && delay.0 == 0 && !is_exhausted {
            delay = definition.retry.backoff(at, lifted.row.attempts);
        }
        let standing = if delay.0 == 0 {
            Standing::Ready
        } else {
            Standing::Retrying(self.entry.at.plus(delay))
        };
        let batch_key = lifted.row.key.clone().filter(|_| is_deferred);
        self.stand(lifted, standing);
        if let Some(key) = batch_key {
            self.give_up_batch(definition, at.0, &key);
        }
    }

    /// Takes a message out whose try has failed; none if it is ready again, because stored limits deny it a row.
    fn lift_failed(&mut self, at: MessageAt, tries: u32) -> Option<Lifted> {
        self.partition(at.0).totals.failed += 1;
        self.failures.suspects.remove(&at);
        if !self.rows.contains_key(&at) {
            if !self.admits_failure(at.0.queue, self.rows.len()) {
                self.give_back(at);
                return None;
            }
            self.lease_limits.note_failure(at);
        }
        let mut lifted = self.lift(at)?;
        lifted.row.attempts = lifted.row.attempts.saturating_add(tries);
        Some(lifted)
    }
}

#[cfg(test)]
mod tests;
