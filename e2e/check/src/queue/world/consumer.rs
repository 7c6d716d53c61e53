//! Consumers, and what the leader keeps for them: `node/src/replica/consumers.rs` in small.
//!
//! Invariant: credit, and deliveries that have not arrived, are lost with the stream.

use std::collections::{BTreeSet, VecDeque};

use lockstep_model::{
    Millis, QueueCommand, QueueReply,
    queue::{
        Offered,
        command::{Offer, Received, Settlement, Verdict},
        id::{ConsumerEpoch, ConsumerId, DeliveryNumber, OfferNumber},
    },
};

use super::{WORK, World};
use crate::queue::{
    Queueing,
    action::{Action, Receipt, Request, Say},
    mistake::Mistake,
    property,
    scenario::TICK,
};

#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(crate) struct Consumer {
    pub(crate) epoch: ConsumerEpoch,
    /// The last delivery that it has received.
    last: DeliveryNumber,
    /// What it has received and not settled. The lease may be over.
    pub(crate) in_hand: BTreeSet<Receipt>,
    pub(crate) stream: Option<Stream>,
    last_offer: Option<Offer>,
}

#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) struct Stream {
    pub(crate) credit: u32,
    pub(crate) on_the_way: VecDeque<Receipt>,
}

impl Consumer {
    pub(super) fn actions(&self, model: &Queueing, at: usize, actions: &mut Vec<Action>) {
        if self.stream.is_some() {
            let all = [
                Action::OfferAgain,
                Action::Receive,
                Action::Cut,
                Action::Leave,
            ];
            actions.push(Action::Offer(Some(at)));
            actions.extend(all.map(|action| action(at)));
        } else {
            actions.push(Action::Attach(at));
        }
        for receipt in &self.in_hand {
            let says = model.scenario.says.iter();
            actions.extend(says.map(|say| Action::Settle(at, *receipt, *say)));
        }
    }

    pub(super) fn cut(&mut self) {
        self.stream = None;
    }

    /// Takes all its credit, if it has any.
    fn offer(&mut self) -> Option<Offer> {
        let stream = self.stream.as_mut().filter(|it| it.credit > 0)?;
        self.last_offer = Some(Offer {
            consumer: self.epoch,
            number: self
                .last_offer
                .map_or(OfferNumber(1), |it| it.number.next()),
            credit: std::mem::take(&mut stream.credit),
        });
        self.last_offer
    }
}

impl World {
    pub(super) fn attach(&mut self, model: &Queueing, at: usize) -> Option<()> {
        let &Consumer { epoch, last, .. } = self.consumers.get(at)?;
        if model.has(Mistake::RenumberedResend) {
            let missed = Verdict {
                from: last.next(),
                to: DeliveryNumber(u64::MAX),
                settlement: Settlement::GiveBack,
            };
            self.apply(model, WORK, settle(epoch, missed))?;
        }
        let attach = QueueCommand::Attach {
            partition: WORK,
            consumer: ConsumerId(at as u64),
            received: Some(Received {
                consumer: epoch,
                last,
            }),
        };
        let step = self.apply(model, WORK, attach)?;
        let Some(QueueReply::Attached { consumer: new, .. }) = step.reply else {
            return None;
        };
        let credit = model
            .scenario
            .rooms
            .get(at)?
            .saturating_sub(self.leased(new));
        let consumer = self.consumers.get_mut(at)?;
        if new != epoch {
            (consumer.epoch, consumer.last) = (new, DeliveryNumber(0));
        }
        let mut on_the_way = VecDeque::from(step.deliveries.clone());
        if model.has(Mistake::EffectLost) {
            on_the_way.clear();
        }
        consumer.stream = Some(Stream { credit, on_the_way });
        Some(())
    }

    /// How many messages the shard has leased to a consumer.
    pub(crate) fn leased(&self, epoch: ConsumerEpoch) -> u32 {
        let leases = self.work().leases();
        leases.map(|(it, _)| u32::from(it.epoch == epoch)).sum()
    }

    pub(super) fn leave(&mut self, model: &Queueing, at: usize) -> Option<()> {
        let consumer = self.consumers.get_mut(at)?;
        consumer.cut();
        let (partition, consumer) = (WORK, consumer.epoch);
        self.apply(
            model,
            WORK,
            QueueCommand::Detach {
                partition,
                consumer,
            },
        )?;
        self.leases.retain(|receipt, _| receipt.epoch != consumer);
        Some(())
    }

    pub(super) fn offer(&mut self, model: &Queueing, only: Option<usize>) -> Option<()> {
        let consumers = self.consumers.iter_mut().enumerate();
        let chosen = consumers.filter(|(at, _)| only.is_none_or(|only| only == *at));
        let offers: Vec<_> = chosen.filter_map(|(_, it)| it.offer()).collect();
        (!offers.is_empty()).then(|| self.lease(model, &offers))?
    }

    pub(super) fn offer_again(&mut self, model: &Queueing, at: usize) -> Option<()> {
        let mut offer = self.consumers.get(at)?.last_offer?;
        if model.has(Mistake::OfferCountedTwice) {
            offer.number = offer.number.next();
        }
        self.lease(model, &[offer])
    }

    /// Offers that find no message are no step: their numbers would grow without end.
    fn lease(&mut self, model: &Queueing, offers: &[Offer]) -> Option<()> {
        let command = QueueCommand::Offer {
            partition: WORK,
            offers: offers.to_vec(),
        };
        let step = self.apply(model, WORK, command)?;
        let Some(QueueReply::Offered(answers)) = &step.reply else {
            return None;
        };
        for (offer, answer) in offers.iter().zip(answers) {
            if let (Some(stream), Offered::Counted { unused }) =
                (self.stream(offer.consumer), answer)
            {
                stream.credit += unused;
            }
        }
        let deadline = self.now.plus(model.scenario.visibility());
        for receipt in &step.deliveries {
            self.leases.insert(*receipt, deadline);
            if let Some(stream) = self.stream(receipt.epoch) {
                stream.on_the_way.push_back(*receipt);
            }
        }
        (!step.deliveries.is_empty()).then_some(())
    }

    fn stream(&mut self, epoch: ConsumerEpoch) -> Option<&mut Stream> {
        let consumer = self.consumers.iter_mut().find(|it| it.epoch == epoch)?;
        consumer.stream.as_mut()
    }

    pub(super) fn receive(&mut self, at: usize) -> Option<()> {
        let consumer = self.consumers.get_mut(at)?;
        let receipt = consumer.stream.as_mut()?.on_the_way.pop_front()?;
        if receipt.number <= consumer.last {
            self.broken = Some(property::SENT);
        }
        consumer.last = receipt.number;
        consumer.in_hand.insert(receipt);
        Some(())
    }

    pub(super) fn say(&mut self, at: usize, receipt: Receipt, say: Say) -> Option<()> {
        if say != Say::Extend {
            self.consumers.get_mut(at)?.in_hand.remove(&receipt);
        }
        self.sent.insert(Request::Settle(receipt, say));
        Some(())
    }

    pub(super) fn settle(&mut self, model: &Queueing, receipt: Receipt, say: Say) -> Option<()> {
        let mut shown = receipt;
        if model.has(Mistake::StaleReceiptAccepted) {
            let mut leases = self.work().leases();
            (shown, _) = leases.find(|(it, _)| it.message == receipt.message)?;
        }
        let by = model.scenario.visibility();
        let verdict = Verdict {
            from: shown.number,
            to: shown.number,
            settlement: match say {
                Say::Ack => Settlement::Ack,
                Say::Nack => Settlement::Nack { delay: Millis(0) },
                Say::NackLater => Settlement::Nack { delay: TICK },
                Say::Reject => Settlement::Reject,
                Say::Extend => Settlement::Extend { by },
            },
        };
        let step = self.apply(model, WORK, settle(shown.epoch, verdict))?;
        let is_accepted = step.reply == Some(QueueReply::Settled(vec![1]));
        if is_accepted != self.leases.contains_key(&receipt) {
            self.broken = Some(property::RECEIPTS);
        } else if is_accepted && say == Say::Extend {
            self.leases.insert(receipt, self.now.plus(by));
        } else if is_accepted {
            self.end_lease(receipt);
            self.done
                .extend((say == Say::Ack).then_some(receipt.message));
        }
        Some(())
    }

    /// Its consumer has room again.
    pub(super) fn end_lease(&mut self, receipt: Receipt) {
        self.leases.remove(&receipt);
        if let Some(stream) = self.stream(receipt.epoch) {
            stream.credit += 1;
        }
    }
}

fn settle(consumer: ConsumerEpoch, verdict: Verdict) -> QueueCommand {
    QueueCommand::Settle {
        partition: WORK,
        consumer,
        verdicts: vec![verdict],
    }
}
