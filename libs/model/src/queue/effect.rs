//! What the leader does for the queues after a batch. Followers ignore effects.
//!
//! Invariant: what an effect says is in the state too, so a leader that dies before it has carried one
//! out loses nothing: consumers attach again and name what they have received, and a new leader asks
//! for the moves that are not confirmed.

use super::{
    command::{Head, MoveCause},
    id::{
        ConsumerEpoch, DeliveryNumber, MessagePriority, MoveNumber, OrderingKey, PartitionId,
        QueueId, Sequence,
    },
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, fields},
    types::{
        body::BodyRef,
        id::{ShardTime, Timestamp},
    },
};

/// Something for the leader to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueEffect {
    /// Read the bodies, and send them to the consumer.
    Deliver {
        /// The partition.
        partition: PartitionId,
        /// The consumer.
        consumer: ConsumerEpoch,
        /// By ascending numbers. Those of a resend leave out what was settled.
        deliveries: Vec<Delivery>,
    },
    /// A lease has run out: the consumer has room again, and what it says of the delivery is refused.
    Lapsed {
        /// The partition.
        partition: PartitionId,
        /// The consumer.
        consumer: ConsumerEpoch,
        /// The delivery.
        number: DeliveryNumber,
    },
    /// A consumer is forgotten: it has to attach anew.
    ConsumerGone {
        /// The partition.
        partition: PartitionId,
        /// The consumer.
        consumer: ConsumerEpoch,
    },
    /// Store the message in the other queue by [`super::command::QueueCommand::ReceiveMoved`], always in
    /// the same partition of it ([`super::route::partition_of_move`]); then confirm.
    Move(MoveOrder),
    /// There are messages that could be delivered: put offers into the next batch.
    Available {
        /// The partition.
        partition: PartitionId,
    },
    /// Instead of [`Self::Available`], if the next message is not a plain one. Only in an entry that advances the clock.
    AvailableFor {
        /// The partition.
        partition: PartitionId,
        /// What the next message is.
        head: Head,
    },
    /// A partition has a [`super::KeyDemand`].
    KeysWanted,
    /// Store the [follow-ups](super::Queues::follow_ups) in their queues; then confirm.
    FollowUpsWaiting,
    /// The queue is gone: end its streams.
    Removed {
        /// The queue.
        queue: QueueId,
    },
    /// When [`super::command::QueueCommand::ExpireDue`] is to be proposed has changed.
    NextDue(Option<ShardTime>),
}

/// A message that somebody has leased.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// Its number with its consumer.
    pub number: DeliveryNumber,
    /// Its place in the partition.
    pub sequence: Sequence,
    /// Where its body is.
    pub body: BodyRef,
    /// In which order it belongs.
    pub key: Option<OrderingKey>,
    /// How urgent it is.
    pub priority: MessagePriority,
    /// How often it was tried before.
    pub attempts: u32,
    /// When it was published.
    pub since: ShardTime,
    /// When the lease runs out.
    pub deadline: ShardTime,
    /// Beyond when it cannot be extended; none if the queue has no attempt timeout.
    pub attempt_end: Option<ShardTime>,
    /// Where it came from, if it was given up there.
    pub origin: Option<Origin>,
    /// True if a lease of it has run out, but only once: its isolation is limited to [`super::FIRST_ISOLATION`].
    pub is_first_suspect: bool,
    /// When a client of Amazon SQS first received it.
    pub first_received: Option<Timestamp>,
    /// In a batch of one key: the message before it, without which no client may get it.
    pub previous: Option<Sequence>,
}

/// Where a message was given up that moved here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The cause.
    pub source: PartitionId,
    /// Its place there.
    pub sequence: Sequence,
    /// Why, and after how many attempts.
    pub cause: MoveCause,
}

fields!(Origin {
    source,
    sequence,
    cause
});

/// A message that is to go to another queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveOrder {
    /// The source.
    pub source: PartitionId,
    /// Its place there.
    pub sequence: Sequence,
    /// Of the move.
    pub number: MoveNumber,
    /// The target.
    pub to: QueueId,
    /// The cause.
    pub cause: MoveCause,
    /// Where its body is.
    pub body: BodyRef,
    /// In which order it belongs.
    pub key: Option<OrderingKey>,
    /// How urgent it is.
    pub priority: MessagePriority,
}
