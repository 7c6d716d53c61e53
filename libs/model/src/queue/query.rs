//! What a shard's queues can be asked without changing them.

mod codec;

use super::{
    attempt::Attempted,
    definition::Definition,
    effect::Origin,
    failure::ErrorText,
    id::{
        ConsumerEpoch, ConsumerId, DeliveryNumber, MessagePriority, OrderingKey, PartitionId,
        QueueId, QueueName, Sequence,
    },
    partition::{Counts, Totals},
};
use crate::types::{body::BodyRef, id::ShardTime};

/// A question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueQuery {
    /// One queue.
    Describe {
        /// The queue.
        queue: QueueId,
    },
    /// Queues by id.
    List {
        /// Only greater ids.
        after: QueueId,
        /// At most this many, 1..=[`crate::types::page::MAX_PAGE`].
        limit: u32,
    },
    /// The messages of a partition by sequence, whatever their state.
    Peek {
        /// The partition.
        partition: PartitionId,
        /// Only greater sequences.
        after: Sequence,
        /// At most this many, 1..=[`crate::types::page::MAX_PAGE`].
        limit: u32,
    },
    /// As [`Self::Peek`], with error texts.
    Inspect {
        /// The partition.
        partition: PartitionId,
        /// Only greater sequences.
        after: Sequence,
        /// At most this many, 1..=[`crate::types::page::MAX_PAGE`].
        limit: u32,
        /// Only dead letters: messages that are dead or moving, or were given up elsewhere and are not leased.
        dead_only: bool,
    },
    /// How many dead letters of other queues wait in these queues.
    Received {
        /// Only the first [`crate::types::page::MAX_PAGE`] count.
        queues: Vec<QueueId>,
        /// Only those that this queue gave up.
        source: Option<QueueId>,
    },
    /// The leases that answer the receive attempts of one id.
    Attempt {
        /// The queue.
        queue: QueueId,
        /// See [`super::attempt::ReceiveAttempt::id`].
        id: u64,
    },
    /// Is this lease still there? Asked before a body that is missing is taken for damage.
    Holds {
        /// The partition.
        partition: PartitionId,
        /// The consumer.
        consumer: ConsumerEpoch,
        /// The delivery.
        number: DeliveryNumber,
    },
    /// The consumers of a partition, by epoch.
    Consumers {
        /// The partition.
        partition: PartitionId,
        /// Only greater epochs.
        after: ConsumerEpoch,
        /// At most this many, 1..=[`crate::types::page::MAX_PAGE`].
        limit: u32,
    },
}

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "an answer is moved a few times, and never kept"
)]
pub enum QueueAnswer {
    /// One queue; none if the shard was not told of it, or it is gone.
    Queue(Option<QueueView>),
    /// A page of queues.
    Queues(Vec<QueueView>),
    /// A page of messages.
    Messages(Vec<MessageView>),
    /// A page of messages, each with its last error text.
    Inspected(Vec<(MessageView, Option<ErrorText>)>),
    /// The number of dead letters, for each partition that has some.
    Received(Vec<(PartitionId, u64)>),
    /// A page of leases, by partition and sequence.
    Attempted(Vec<Attempted>),
    /// Whether the lease is there.
    Holds(bool),
    /// A page of consumers.
    Consumers(Vec<ConsumerView>),
}

/// A queue, as one shard sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueView {
    /// The queue.
    pub queue: QueueId,
    /// Of its definition.
    pub revision: u64,
    /// What it is.
    pub definition: Definition,
    /// The shard's time: ages count up to it.
    pub now: ShardTime,
    /// The partitions that live here and were used, by number.
    pub partitions: Vec<PartitionView>,
}

/// A partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionView {
    /// The partition.
    pub partition: PartitionId,
    /// What is there.
    pub counts: Counts,
    /// What became of what was there.
    pub totals: Totals,
    /// The greatest sequence that was given: what to purge or redrive up to.
    pub last_sequence: Sequence,
    /// When the oldest message that is ready, delayed or leased was published.
    pub oldest: Option<ShardTime>,
    /// How many messages could be delivered now: the ready ones without a key, and one of each key that is not blocked.
    pub deliverable: u64,
    /// The first few of the queues that its follow-ups wait for.
    pub follow_up_queues: Vec<QueueName>,
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageView {
    /// Its place.
    pub sequence: Sequence,
    /// Where its body is.
    pub body: BodyRef,
    /// In which order it belongs.
    pub key: Option<OrderingKey>,
    /// How urgent it is.
    pub priority: MessagePriority,
    /// How often it was tried.
    pub attempts: u32,
    /// When it was published.
    pub since: ShardTime,
    /// When it is dropped.
    pub expires: Option<ShardTime>,
    /// Where it came from, if it was given up there.
    pub origin: Option<Origin>,
    /// Where it stands.
    pub state: MessageState,
}

/// Where a message stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageState {
    /// It is to be delivered.
    Ready,
    /// It is to be delivered later.
    Delayed {
        /// The time at which it is due.
        due: ShardTime,
    },
    /// A consumer has it.
    Leased {
        /// The consumer.
        consumer: ConsumerEpoch,
        /// Under which number.
        number: DeliveryNumber,
        /// Until when.
        deadline: ShardTime,
    },
    /// It was given up, and is kept.
    Dead {
        /// The reason.
        reason: super::command::DeathReason,
    },
    /// It is on its way to another queue.
    Moving {
        /// The target.
        to: QueueId,
    },
}

/// A consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerView {
    /// Its epoch.
    pub consumer: ConsumerEpoch,
    /// How it calls itself.
    pub id: ConsumerId,
    /// How many leases it has.
    pub in_flight: u32,
    /// The number of its next new delivery.
    pub next: DeliveryNumber,
}
