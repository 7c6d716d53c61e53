//! How much work the commands of queues are: see [`crate::Machine::work`].
//!
//! Invariant: an estimate takes a few lookups, however many messages there are.

use super::{
    Overflow, QueueCommand, Queues,
    command::{MAX_EXPIRED, MAX_MESSAGES, Verdict},
    definition::MAX_IN_FLIGHT,
    id::{ConsumerEpoch, PartitionId},
    partition::Counts,
};

impl Queues {
    /// About how many messages a command handles at most.
    // A table: rustfmt would give every field a line.
    #[rustfmt::skip]
    pub(crate) fn work(&self, command: &QueueCommand) -> usize {
        match command {
            QueueCommand::InOrder(inner, _)
            | QueueCommand::WithFormerIds(inner, _)
            | QueueCommand::Scheduled(inner, ..)
            | QueueCommand::WithCancelIds(inner, _)
            | QueueCommand::HoldingKeys(inner) => self.work(inner),
            QueueCommand::Publish { partition, messages, .. }
            | QueueCommand::ReceiveFollowUps { partition, messages, .. } => messages.len().saturating_add(self.excess(*partition)),
            QueueCommand::ReceiveMoved { partition, messages, .. } => messages.len().saturating_add(self.excess(*partition)),
            QueueCommand::Offer { partition, offers }
            | QueueCommand::OfferFor { partition, offers, .. }
            | QueueCommand::OfferWithSqs { partition, offers, .. } => {
                let credit: u64 = offers.iter().map(|offer| u64::from(offer.credit)).sum();
                let ready = self.counts_of(*partition).ready;
                offers.len() + credit.min(ready).min(MAX_MESSAGES as u64) as usize
            }
            QueueCommand::Settle { verdicts, .. }
            | QueueCommand::SettleWithErrors { verdicts, .. } => verdicts.iter().map(span).sum(),
            QueueCommand::SettleBySequence { verdicts, .. } => verdicts.len(),
            QueueCommand::IndexKeys { keys, .. } => keys.len(),
            QueueCommand::ExtendForAttempt { numbers, .. } => numbers.len(),
            QueueCommand::AckWithFollowUps { follow_ups, .. } => follow_ups.len(),
            QueueCommand::Attach { partition, consumer, .. } => {
                let known = self.index.consumers.get(&(*partition, *consumer));
                known.map_or(0, |epoch| self.in_flight(*partition, *epoch))
            }
            QueueCommand::Detach { partition, consumer } => self.in_flight(*partition, *consumer),
            QueueCommand::RedriveEach { sequences, .. }
            | QueueCommand::MoveEach { sequences, .. }
            | QueueCommand::DropEach { sequences, .. } => sequences.len(),
            QueueCommand::ConfirmMoves { moves, .. } | QueueCommand::AbandonMoves { moves, .. } => {
                moves.len()
            }
            QueueCommand::ExpireDue
            | QueueCommand::Redrive { .. }
            | QueueCommand::Purge { .. }
            | QueueCommand::PurgeAll { .. }
            | QueueCommand::ForgetIds { .. } => MAX_EXPIRED,
            QueueCommand::Set { .. }
            | QueueCommand::Remove { .. }
            | QueueCommand::OpenProducer { .. }
            | QueueCommand::CloseProducer { .. }
            | QueueCommand::CancelDelayed { .. }
            | QueueCommand::MarkOldest { .. }
            | QueueCommand::SetKeyWindow(_)
            | QueueCommand::LimitRows(_)
            | QueueCommand::LimitLeases(_) => 0,
        }
    }

    fn counts_of(&self, id: PartitionId) -> Counts {
        let partition = self.partitions.get(&id);
        partition.map(|it| it.counts).unwrap_or_default()
    }

    fn in_flight(&self, id: PartitionId, consumer: ConsumerEpoch) -> usize {
        let known = self.consumers.get(&(id, consumer));
        known.map_or(0, |it| it.in_flight as usize)
    }

    /// How many messages the next one may push out of a partition whose limits were lowered.
    fn excess(&self, id: PartitionId) -> usize {
        let definition = self.definitions.get(&id.queue).map(|it| &it.definition);
        let Some(definition) = definition.filter(|it| it.overflow == Overflow::DropOldest) else {
            return 0;
        };
        let counts = self.counts_of(id);
        let kept = match counts.bytes > definition.max_bytes {
            true => 0,
            false => definition.max_length,
        };
        usize::try_from(counts.length().saturating_sub(kept)).unwrap_or(usize::MAX)
    }
}

/// How many deliveries a verdict may be about.
fn span(verdict: &Verdict) -> usize {
    let others = verdict.to.0.saturating_sub(verdict.from.0);
    1 + others.min(MAX_IN_FLIGHT.into()) as usize
}
