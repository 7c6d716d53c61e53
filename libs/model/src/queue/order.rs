//! Keeping the order of messages when some are refused or delayed.
//!
//! Invariant: within [`QueueCommand::InOrder`], no message is stored after one that its sender will send again. A
//! message that can never be stored holds up no other.

use super::{
    QueueCommand, QueueRefusal, QueueReply, Queues,
    id::ProducerSequence,
    row::Standing,
    window::{Known, Window},
};
use crate::types::id::Millis;

/// What a refusal means for the later messages of the command in hand. No part of the state.
#[derive(Clone, Debug, Default)]
pub(super) enum Order {
    /// Nothing: each is stored or refused on its own.
    #[default]
    Any,
    /// They are refused, unless their producer's message of this number turns out to be stored or answered.
    After(ProducerSequence),
    /// They would be refused too, but there was none so far.
    Kept,
    /// They get this refusal.
    Blocked(QueueRefusal),
}

impl Order {
    /// Looks up the message that the command comes after, in the window of its producer.
    pub(super) fn begin(&mut self, window: &Window) {
        if let Self::After(number) = self
            && matches!(window.look_up(number.0), Known::Stored | Known::Forgotten)
        {
            *self = Self::Kept;
        }
    }

    /// True if a message before the one in hand has to be sent again.
    pub(super) const fn is_blocked(&self) -> bool {
        matches!(self, Self::After(_) | Self::Blocked(_))
    }

    /// Whether a message of so many bytes may ask for room in a partition of `max_bytes`.
    pub(super) fn admit(&self, length: u32, max_bytes: u64) -> Result<(), QueueRefusal> {
        match (self, u32::try_from(max_bytes)) {
            // Its sender would wait for room in vain, with all its other messages behind it.
            (Self::After(_) | Self::Kept | Self::Blocked(_), Ok(limit)) if length > limit => {
                Err(QueueRefusal::TooLarge { length, limit })
            }
            (&Self::After(number), _) => Err(QueueRefusal::OutOfOrder { number }),
            (Self::Blocked(refusal), _) => Err(refusal.clone()),
            (Self::Any | Self::Kept, _) => Ok(()),
        }
    }

    /// A message was refused.
    pub(super) fn refused(&mut self, refusal: &QueueRefusal) {
        let is_sent_again = matches!(
            refusal,
            QueueRefusal::TooManyMessages { .. }
                | QueueRefusal::TooManyBytes { .. }
                | QueueRefusal::TooManyRows { .. }
                | QueueRefusal::TooManyIds { .. }
                | QueueRefusal::WindowFull { .. }
        );
        if is_sent_again && matches!(self, Self::Kept) {
            *self = Self::Blocked(refusal.clone());
        }
    }
}

impl Queues {
    pub(super) fn in_order(
        &mut self,
        command: QueueCommand,
        after: Option<ProducerSequence>,
    ) -> Result<QueueReply, QueueRefusal> {
        self.order = after.map_or(Order::Kept, Order::After);
        let reply = self.execute(command);
        self.order = Order::Any;
        reply
    }

    pub(super) fn holding_keys(
        &mut self,
        command: QueueCommand,
    ) -> Result<QueueReply, QueueRefusal> {
        self.holds_keys = true;
        let reply = self.execute(command);
        self.holds_keys = false;
        reply
    }

    /// Where a message of the command in hand stands when it is stored.
    pub(super) const fn first_standing(&self, delay: Millis, has_key: bool) -> Standing {
        let due = self.entry.at.plus(delay);
        match (delay.0, self.holds_keys && has_key) {
            (0, _) => Standing::Ready,
            (_, true) => Standing::Holding(due),
            (_, false) => Standing::Delayed(due),
        }
    }
}
