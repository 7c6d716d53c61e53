//! The acknowledgements that a replica applied last, so that a repeated one gets the answer of the first.
//!
//! A consumer that lost the answer with its connection acknowledges again. The model no longer knows the lease, and
//! cannot say whether it was acknowledged or ran out. Followers remember too, so this outlasts a change of leaders.
//!
//! Invariant: this is not replicated state. It changes only answers, and confirms only what the model has confirmed.

use std::{collections::BTreeMap, mem};

use lockstep_model::{
    Command, Outcome, QueueCommand, QueueReply, Refusal, Reply,
    queue::{
        QueueRefusal,
        command::Settlement,
        id::{ConsumerEpoch, DeliveryNumber, PartitionId},
    },
};

/// Words in each of the two generations: some 200 KiB, for up to 64 times as many acknowledgements.
const MAX_WORDS: usize = 4_096;

/// One bit for each of 64 consecutive deliveries to a consumer.
type Words = BTreeMap<(PartitionId, ConsumerEpoch, u64), u64>;

/// See the module.
#[derive(Default)]
pub(super) struct RecentAcks {
    newer: Words,
    older: Words,
}

/// An acknowledgement of one delivery, and its place in a batch.
pub(super) struct Ack {
    command: usize,
    verdict: usize,
    /// How many its command has.
    verdicts: usize,
    partition: PartitionId,
    consumer: ConsumerEpoch,
    number: DeliveryNumber,
}

/// The acknowledgements among a batch's commands.
pub(super) fn acks_in(commands: &[Command]) -> Vec<Ack> {
    let mut acks = Vec::new();
    for (command, said) in commands.iter().enumerate() {
        if let Command::Queue(QueueCommand::AckWithFollowUps {
            partition,
            consumer,
            follow_ups,
        }) = said
        {
            acks.extend(follow_ups.iter().enumerate().map(|(verdict, one)| Ack {
                command,
                verdict,
                verdicts: follow_ups.len(),
                partition: *partition,
                consumer: *consumer,
                number: one.number,
            }));
        }
        let Command::Queue(
            QueueCommand::Settle {
                partition,
                consumer,
                verdicts,
            }
            | QueueCommand::SettleWithErrors {
                partition,
                consumer,
                verdicts,
                ..
            },
        ) = said
        else {
            continue;
        };
        for (verdict, said) in verdicts.iter().enumerate() {
            if said.settlement == Settlement::Ack && said.from == said.to {
                acks.push(Ack {
                    command,
                    verdict,
                    verdicts: verdicts.len(),
                    partition: *partition,
                    consumer: *consumer,
                    number: said.from,
                });
            }
        }
    }
    acks
}

impl RecentAcks {
    /// Remembers those that the batch's outcomes confirm, and confirms those that are remembered.
    pub(super) fn confirm(&mut self, acks: &[Ack], outcomes: &mut [Outcome]) {
        for ack in acks {
            let Some(Outcome::Done(reply)) = outcomes.get_mut(ack.command) else {
                continue;
            };
            let word = (ack.partition, ack.consumer, ack.number.0 / 64);
            let bit = 1 << (ack.number.0 % 64);
            let is_in = |words: &Words| words.get(&word).is_some_and(|bits| bits & bit != 0);
            let is_known = || is_in(&self.newer) || is_in(&self.older);
            // A consumer whose stream ends after its last acknowledgement is forgotten at once.
            if matches!(
                reply,
                Reply::Refused(Refusal::Queue(QueueRefusal::NoConsumer { .. }))
            ) && is_known()
            {
                *reply = Reply::Queue(QueueReply::Settled(vec![0; ack.verdicts]));
            }
            if let Reply::Queue(QueueReply::Settled(counts)) = reply
                && let Some(count) = counts.get_mut(ack.verdict)
            {
                if *count > 0 {
                    *self.newer.entry(word).or_default() |= bit;
                } else if is_known() {
                    *count = 1;
                }
            }
            if self.newer.len() >= MAX_WORDS {
                self.older = mem::take(&mut self.newer);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::queue::command::Verdict;

    use super::*;

    /// Whether a consumer is told that it worked, given what the model says.
    fn settle(
        recent: &mut RecentAcks,
        (consumer, number): (u64, u64),
        settlement: Settlement,
        is_leased: bool,
    ) -> bool {
        let number = DeliveryNumber(number);
        let command = QueueCommand::Settle {
            partition: PartitionId::default(),
            consumer: ConsumerEpoch(consumer),
            verdicts: vec![Verdict {
                from: number,
                to: number,
                settlement,
            }],
        };
        let settled = |count| {
            [Outcome::Done(Reply::Queue(QueueReply::Settled(vec![
                count,
            ])))]
        };
        let mut outcomes = settled(is_leased.into());
        recent.confirm(&acks_in(&[command.into()]), &mut outcomes);
        outcomes == settled(1)
    }

    #[test]
    fn only_an_acknowledgement_that_worked_works_again() {
        let recent = &mut RecentAcks::default();
        settle(recent, (1, 5), Settlement::Ack, true);
        settle(recent, (1, 6), Settlement::GiveBack, true);
        settle(recent, (1, 7), Settlement::Ack, false);
        assert!(settle(recent, (1, 5), Settlement::Ack, false));
        assert!(!settle(recent, (1, 5), Settlement::Reject, false));
        for other in [(1, 6), (1, 7), (1, 5 + 64), (2, 5)] {
            assert!(!settle(recent, other, Settlement::Ack, false), "{other:?}");
        }
    }

    #[test]
    fn it_works_again_for_a_consumer_that_was_forgotten() {
        let (recent, consumer) = (&mut RecentAcks::default(), ConsumerEpoch(1));
        settle(recent, (1, 5), Settlement::Ack, true);
        let verdicts = [4, 5].map(DeliveryNumber).map(|from| Verdict {
            from,
            to: from,
            settlement: Settlement::Ack,
        });
        let command = QueueCommand::Settle {
            partition: PartitionId::default(),
            consumer,
            verdicts: verdicts.into(),
        };
        let mut outcomes = [Outcome::Done(Reply::Refused(Refusal::Queue(
            QueueRefusal::NoConsumer { consumer },
        )))];
        recent.confirm(&acks_in(&[command.into()]), &mut outcomes);
        assert_eq!(
            outcomes,
            [Outcome::Done(Reply::Queue(QueueReply::Settled(vec![0, 1])))]
        );
    }

    #[test]
    fn the_oldest_are_forgotten() {
        let (recent, most) = (&mut RecentAcks::default(), MAX_WORDS as u64);
        for consumer in 1..=2 * most {
            settle(recent, (consumer, 1), Settlement::Ack, true);
        }
        assert!(!settle(recent, (most, 1), Settlement::Ack, false));
        assert!(settle(recent, (most + 1, 1), Settlement::Ack, false));
    }
}
