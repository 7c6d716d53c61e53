//! The producer: it has all its messages under way at once, and repeats those that have no answer.
//!
//! Invariant: every message has a number or an id, by which its partition knows it again.

use lockstep_model::{
    Millis, QueueCommand, QueueReply,
    body::Body,
    queue::{
        Published,
        command::{NewMessage, Numbering},
        id::{
            MessageId, MessagePriority, OrderingKey, PartitionId, ProducerEpoch, ProducerSequence,
        },
    },
};

use super::{OTHER, WORK, World};
use crate::queue::{
    Queueing,
    action::{Message, Request},
    mistake::Mistake,
    replica::Step,
    scenario::Kind,
};

impl World {
    pub(super) fn unconfirmed(&self, model: &Queueing) -> impl Iterator<Item = Message> {
        let all = (0..).take(model.scenario.messages.len()).map(Message);
        all.filter(|message| !self.confirmed.contains(message))
    }

    pub(super) fn publish(&mut self, model: &Queueing, message: Message) -> Option<()> {
        let below = ProducerSequence(self.unconfirmed(model).next()?.0.into());
        let is_retry = !self.sent.insert(Request::Publish(message, WORK, below));
        if is_retry && model.has(Mistake::RetryElsewhere) {
            self.sent.insert(Request::Publish(message, OTHER, below));
        }
        Some(())
    }

    /// True if the answer says that the message is stored.
    pub(super) fn store(
        &mut self,
        model: &Queueing,
        message: Message,
        partition: PartitionId,
        answered_below: ProducerSequence,
    ) -> Option<bool> {
        let kind = model.scenario.kind(message)?;
        if model.has(Mistake::DedupByMaximum) && self.confirmed.last() >= Some(&message) {
            return Some(true);
        }
        let id = MessageId::new(&message.0.to_string()).ok();
        let new = NewMessage {
            body: body(message),
            key: OrderingKey::new("key").ok().filter(|_| kind == Kind::Keyed),
            priority: MessagePriority::default(),
            delay: Millis(0),
            ttl: None,
            id: id.filter(|_| kind == Kind::WithId),
            number: (kind != Kind::WithId).then_some(ProducerSequence(message.0.into())),
        };
        let publish = QueueCommand::Publish {
            partition,
            producer: Some(Numbering {
                producer: ProducerEpoch(1),
                answered_below,
            }),
            messages: vec![new],
        };
        let step = self.apply(model, partition, publish)?;
        Some(is_stored(&step))
    }
}

pub(super) const fn body(message: Message) -> Body {
    Body {
        length: message.0,
        checksum: 0,
    }
}

pub(super) fn is_stored(step: &Step) -> bool {
    let Some(QueueReply::Published(all)) = &step.reply else {
        return false;
    };
    matches!(
        all.as_slice(),
        [Published::Stored(_) | Published::Duplicate | Published::DuplicateOf(_)]
    )
}
