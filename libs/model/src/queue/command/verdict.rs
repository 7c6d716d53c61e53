//! What consumers say of their deliveries, as commands carry it.
//!
//! Invariant: as in [`super`].

use super::{EACH, NewMessage};
use crate::{
    queue::{
        failure::ErrorText,
        id::{ConsumerEpoch, DeliveryNumber, QueueName, Sequence},
    },
    types::id::Millis,
};

/// A delivery that is done, and the message that follows from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowUp {
    /// The delivery.
    pub number: DeliveryNumber,
    /// The queue that gets the message: whichever has this name by then.
    pub to: QueueName,
    /// The message. Its delay and its TTL count from when it arrives there.
    pub message: NewMessage,
}

impl FollowUp {
    pub(super) fn weight(&self) -> usize {
        self.to.as_str().len() + self.message.weight()
    }
}

/// Why the try of a delivery failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryError {
    /// The delivery.
    pub number: DeliveryNumber,
    /// The reason.
    pub text: ErrorText,
}

impl DeliveryError {
    pub(super) fn weight(&self) -> usize {
        EACH + self.text.as_str().len()
    }
}

/// What a consumer says of some of its deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Verdict {
    /// The first that is meant.
    pub from: DeliveryNumber,
    /// The last.
    pub to: DeliveryNumber,
    /// What it says.
    pub settlement: Settlement,
}

/// What a consumer says of a message that was delivered to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MessageVerdict {
    /// The message.
    pub sequence: Sequence,
    /// The consumer. Another one that has the message by now is told that its lease is over.
    pub consumer: ConsumerEpoch,
    /// Its delivery.
    pub number: DeliveryNumber,
    /// What it says.
    pub settlement: Settlement,
}

/// What becomes of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Settlement {
    /// It is done.
    Ack,
    /// It failed: again, so much later at the earliest (up to [`super::MAX_SPAN`]).
    Nack {
        /// From now. With 0, the queue's backoff applies, if it has one.
        delay: Millis,
    },
    /// It failed: again after the queue's backoff, or the default one.
    Backoff,
    /// It can never be done: the message is given up.
    Reject,
    /// It was not begun: the message is ready again, and this was no attempt.
    GiveBack,
    /// The lease ends so much later than now.
    Extend {
        /// [`crate::queue::definition::MIN_VISIBILITY`]..=[`crate::queue::definition::MAX_VISIBILITY`].
        by: Millis,
    },
}
