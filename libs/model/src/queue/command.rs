//! What a shard's queues can be told to do: the only way in which their state changes.
//!
//! Invariant: a command carries all that decides its effect, and is within its bounds wherever it was
//! decoded.

mod codec;
mod contents;
mod verdict;

use std::collections::BTreeMap;

pub use self::verdict::{DeliveryError, FollowUp, MessageVerdict, Settlement, Verdict};
use super::{
    KeyWindow, LimitedQueues,
    attempt::ReceiveAttempt,
    definition::Definition,
    id::{
        ConsumerEpoch, ConsumerId, DeliveryNumber, MessageId, MessagePriority, MoveNumber,
        OfferNumber, OrderingKey, PartitionId, ProducerEpoch, ProducerId, ProducerSequence,
        QueueId, Sequence,
    },
    suspect::Oldest,
    window::ScheduleId,
};
use crate::types::{
    body::Body,
    id::{Millis, Timestamp},
    properties::properties,
};

/// Most messages in one command: bounds the work of one step, and what one answer says.
pub const MAX_MESSAGES: usize = 4_096;
/// Most consumers in one offer: more go into the next.
pub const MAX_OFFERS: usize = 1_024;
/// Most ranges that one command settles.
pub const MAX_VERDICTS: usize = 1_024;
/// Furthest that a message may be delayed, and longest that it may live, if it says how long: a year.
pub const MAX_SPAN: Millis = Millis(31_536_000_000);
/// Most that expires by one command, and most messages that one purge or redrive handles.
pub const MAX_EXPIRED: usize = 4_096;

/// A change of a shard's queues. Each names its partition, but for those of whole queues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueCommand {
    /// A queue is so from now on. One that is not newer than what is known changes nothing.
    Set {
        /// The queue.
        queue: QueueId,
        /// Of its definition: ascending.
        revision: u64,
        /// What it is.
        definition: Definition,
    },
    /// A queue is gone, with all that it holds. What comes for it later is answered so.
    Remove {
        /// The queue.
        queue: QueueId,
    },
    /// Messages, each of which is stored or refused on its own. Their bodies follow in the log entry, in
    /// the order of the commands and messages: see [`super::Entry`].
    Publish {
        /// The partition.
        partition: PartitionId,
        /// Who sends those that have a producer's number; none if none has.
        producer: Option<Numbering>,
        /// 1..=[`MAX_MESSAGES`].
        messages: Vec<NewMessage>,
    },
    /// A producer begins to number its messages in this partition. Again: it gets the same epoch.
    OpenProducer {
        /// The partition.
        partition: PartitionId,
        /// The producer.
        producer: ProducerId,
    },
    /// A producer has ended, and none of its requests can still arrive: the queue's partitions in this shard forget it.
    CloseProducer {
        /// The queue.
        queue: QueueId,
        /// The producer.
        producer: ProducerId,
    },
    /// A command that stores messages, none of which may overtake another: once one is refused for want of room, the
    /// new ones after it are refused alike. With a number, they are also refused unless their producer's message of that
    /// number is stored or answered: the last of a request that was sent before, without waiting for its answer.
    /// Never nested.
    InOrder(Box<Self>, Option<ProducerSequence>),
    /// A [`Self::Publish`], perhaps within [`Self::InOrder`], with the id under which an earlier cluster version stored
    /// each of its messages. A message whose former id is still remembered is a duplicate.
    WithFormerIds(Box<Self>, Vec<Option<MessageId>>),
    /// A command that stores messages, perhaps within the two above. Those with a key and a delay take their place in the
    /// key's order at once, so that later ones wait behind them. Never nested.
    HoldingKeys(Box<Self>),
    /// A [`Self::Publish`] of a schedule's message for a time. It is a duplicate unless that time is the latest so far.
    Scheduled(Box<Self>, ScheduleId, Timestamp),
    /// A [`Self::Publish`] or [`Self::ReceiveFollowUps`], perhaps within the three above, with the id by which each of its
    /// delayed messages can be cancelled. Never nested.
    WithCancelIds(Box<Self>, Vec<Option<MessageId>>),
    /// Drops the messages of this id that were published for later, and are not due yet. At most [`MAX_EXPIRED`]: again
    /// until none is left.
    CancelDelayed {
        /// Their queue.
        queue: QueueId,
        /// See [`Self::WithCancelIds`].
        id: MessageId,
    },
    /// Acknowledges deliveries. Each whose lease is there leaves a follow-up, whose body follows in the log entry.
    AckWithFollowUps {
        /// The partition.
        partition: PartitionId,
        /// The consumer.
        consumer: ConsumerEpoch,
        /// 1..=[`MAX_VERDICTS`].
        follow_ups: Vec<FollowUp>,
    },
    /// Stores follow-ups. Once one is refused, so are the later ones.
    ReceiveFollowUps {
        /// The target.
        partition: PartitionId,
        /// Where they wait.
        source: PartitionId,
        /// The source keeps no follow-up for this queue that has a lower number.
        confirmed_below: MoveNumber,
        /// 1..=[`MAX_MESSAGES`], each with the number that it has at the source.
        messages: Vec<NewMessage>,
    },
    /// A consumer comes, for the first time or again: it is sent what it has leased and not received.
    Attach {
        /// The partition.
        partition: PartitionId,
        /// The consumer.
        consumer: ConsumerId,
        /// What it has received, if it was here before.
        received: Option<Received>,
    },
    /// A consumer leaves: what it has leased is ready again at once, and counts as no attempt.
    Detach {
        /// The partition.
        partition: PartitionId,
        /// The consumer.
        consumer: ConsumerEpoch,
    },
    /// Room that consumers have. Ready messages are leased to them, now or not at all: what is not used
    /// is theirs again. Best placed last in an entry, where it finds what the others published.
    Offer {
        /// The partition.
        partition: PartitionId,
        /// 1..=[`MAX_OFFERS`].
        offers: Vec<Offer>,
    },
    /// What a consumer says of its deliveries.
    Settle {
        /// The partition.
        partition: PartitionId,
        /// The consumer.
        consumer: ConsumerEpoch,
        /// 1..=[`MAX_VERDICTS`].
        verdicts: Vec<Verdict>,
    },
    /// As [`Self::Offer`], but only for one kind of message.
    OfferFor {
        /// The partition.
        partition: PartitionId,
        /// The kind. Of suspects, each offer gets at most one, and vouches that its consumer has nothing else.
        head: Head,
        /// 1..=[`MAX_OFFERS`].
        offers: Vec<Offer>,
    },
    /// A delivery is the oldest that its consumer has, in all partitions. That decides whether it counts as a try if its
    /// lease runs out.
    MarkOldest {
        /// The partition.
        partition: PartitionId,
        /// The consumer.
        consumer: ConsumerEpoch,
        /// The delivery.
        number: DeliveryNumber,
        /// Whether the consumer has others.
        oldest: Oldest,
    },
    /// As [`Self::Settle`], and the messages keep the reasons why their tries failed.
    SettleWithErrors {
        /// The partition.
        partition: PartitionId,
        /// The consumer.
        consumer: ConsumerEpoch,
        /// 1..=[`MAX_VERDICTS`].
        verdicts: Vec<Verdict>,
        /// 1..=[`MAX_VERDICTS`].
        errors: Vec<DeliveryError>,
    },
    /// As [`Self::Redrive`], for these dead letters; also for those that wait for their dead-letter queue.
    RedriveEach {
        /// The partition.
        partition: PartitionId,
        /// 1..=[`MAX_MESSAGES`]. Those of other messages are ignored.
        sequences: Vec<Sequence>,
    },
    /// Moves these messages to another queue, where they count their attempts anew. Those in the tail stay; the reply says
    /// that there is more if the partition has a demand for their keys.
    MoveEach {
        /// The partition.
        partition: PartitionId,
        /// 1..=[`MAX_MESSAGES`], ascending. Those that are not ready, or are behind another one of their key, stay.
        sequences: Vec<Sequence>,
        /// The other queue.
        to: QueueId,
    },
    /// Drops these dead letters.
    DropEach {
        /// The partition.
        partition: PartitionId,
        /// 1..=[`MAX_MESSAGES`]. Those of other messages are ignored.
        sequences: Vec<Sequence>,
    },
    /// What is due is done: leases run out, delays are over, old messages and what is remembered too
    /// long are dropped, and what is left of removed queues. At most [`MAX_EXPIRED`] of them.
    ///
    /// A new leader proposes it only once an election timeout has passed since it was elected: consumers
    /// find it first, and can extend their leases.
    ExpireDue,
    /// Messages that were moved here out of another partition.
    ReceiveMoved {
        /// The target.
        partition: PartitionId,
        /// The source.
        source: PartitionId,
        /// The source keeps no message whose move has a lower number.
        confirmed_below: MoveNumber,
        /// 1..=[`MAX_MESSAGES`]. Their bodies follow as those of [`QueueCommand::Publish`].
        messages: Vec<MovedMessage>,
    },
    /// Where messages or follow-ups moved to has them: they are dropped here.
    ConfirmMoves {
        /// The source.
        partition: PartitionId,
        /// 1..=[`MAX_MESSAGES`].
        moves: Vec<MoveNumber>,
    },
    /// Where messages were to go does not take them, and never will: they stay here as dead ones.
    AbandonMoves {
        /// The source.
        partition: PartitionId,
        /// 1..=[`MAX_MESSAGES`].
        moves: Vec<MoveNumber>,
    },
    /// Dead messages get another chance: those of this queue at its tail, or in their place if they hold back
    /// their key; those that came from another one there. At most [`MAX_EXPIRED`]: again until none is left.
    Redrive {
        /// The partition.
        partition: PartitionId,
        /// Only those with a lower sequence, so that none comes round twice.
        below: Sequence,
    },
    /// Drops messages that are ready or delayed. At most [`MAX_EXPIRED`]: again until none is left.
    Purge {
        /// The partition.
        partition: PartitionId,
        /// Only those with a lower sequence, so that what is published meanwhile stays.
        below: Sequence,
    },
    /// As [`Self::Purge`], and leased messages go too.
    PurgeAll {
        /// The partition.
        partition: PartitionId,
        /// Only those with a lower sequence.
        below: Sequence,
    },
    /// As [`Self::Settle`], but of messages and not of deliveries: it holds after the lease has run out, and while the
    /// message is with another consumer.
    SettleBySequence {
        /// The partition.
        partition: PartitionId,
        /// 1..=[`MAX_VERDICTS`].
        verdicts: Vec<MessageVerdict>,
    },
    /// As [`Self::OfferFor`], where some of the consumers receive for clients of Amazon SQS.
    OfferWithSqs {
        /// The partition.
        partition: PartitionId,
        /// The kind of message.
        head: Head,
        /// 1..=[`MAX_OFFERS`].
        offers: Vec<Offer>,
        /// Those consumers.
        sqs: SqsConsumers,
    },
    /// Extends leases, which then count as the answer to a receive attempt until they end or are extended otherwise.
    ExtendForAttempt {
        /// The partition.
        partition: PartitionId,
        /// The consumer.
        consumer: ConsumerEpoch,
        /// Its deliveries: 1..=[`MAX_VERDICTS`].
        numbers: Vec<DeliveryNumber>,
        /// As in [`Settlement::Extend`].
        by: Millis,
        /// The attempt.
        attempt: ReceiveAttempt,
    },
    /// Forgets the ids of messages that are not leased, so that they can be sent again. At most [`MAX_EXPIRED`]: again
    /// until none is left. Its reply counts no messages.
    ForgetIds {
        /// The partition.
        partition: PartitionId,
        /// Only those of messages with a lower sequence.
        below: Sequence,
    },
    /// Only in stored entries. As [`Self::LimitLeases`], but a plain message whose delivery fails gets no row, and is
    /// delivered again at once. The time of a first receive ends with its lease.
    LimitRows(LimitedQueues),
    /// Replaces the shard's limits: see [`super::MAX_LIMITED_LEASES`]. The first one also ends the bounds that its queues
    /// have shared.
    LimitLeases(LimitedQueues),
    /// Takes the first messages out of a partition's tail, so that they can be delivered. Each one is ignored unless it is
    /// the first by then, so the command may be repeated or stale.
    IndexKeys {
        /// The partition.
        partition: PartitionId,
        /// 1..=[`MAX_MESSAGES`], ascending. A message that has a row keeps the key of that.
        keys: Vec<(Sequence, OrderingKey)>,
    },
    /// Replaces the size of the key windows of the shard's queues. Keys that are indexed stay so.
    SetKeyWindow(KeyWindow),
}

/// The weight of a message, an offer or a verdict, without its texts.
const EACH: usize = 24;

// Settling is repeatable: what is settled a second time counts as nothing.
properties!(QueueCommand, {
    // command                           grows  repeatable waits weight
    Set { definition, .. } =>
        false, true, None, EACH + definition.hosted.len() * 2;
    Remove { .. }                     => false, true,      None, 0;
    Publish { messages, .. } =>
        true, messages.iter().all(NewMessage::is_identified), None, messages.iter().map(NewMessage::weight).sum();
    OpenProducer { .. }               => false, true,      None, 0;
    CloseProducer { .. }              => false, true,      None, 0;
    InOrder(inner, _)                 => inner.grows(), inner.repeatable(), None, inner.weight();
    Scheduled(inner, ..)              => true,  true,      None, inner.weight();
    HoldingKeys(inner)                => inner.grows(), inner.repeatable(), None, inner.weight();
    WithFormerIds(inner, ids)         => inner.grows(), inner.repeatable(), None, inner.weight() + weight_of(ids);
    WithCancelIds(inner, ids)         => inner.grows(), inner.repeatable(), None, inner.weight() + weight_of(ids);
    CancelDelayed { id, .. }          => false, true,      None, id.as_str().len();
    AckWithFollowUps { follow_ups, .. } => true, true,     None, follow_ups.iter().map(FollowUp::weight).sum();
    ReceiveFollowUps { messages, .. } => true,  true,      None, messages.iter().map(NewMessage::weight).sum();
    Attach { .. }                     => false, true,      None, 0;
    Detach { .. }                     => false, true,      None, 0;
    Offer { offers, .. }              => false, true,      None, offers.len() * EACH;
    Settle { verdicts, .. }           => false, true,      None, verdicts.len() * EACH;
    OfferFor { offers, .. }           => false, true,      None, offers.len() * EACH;
    MarkOldest { .. }                 => false, true,      None, EACH;
    SettleWithErrors { verdicts, errors, .. } =>
        false, true, None, verdicts.len() * EACH + errors.iter().map(DeliveryError::weight).sum::<usize>();
    RedriveEach { sequences, .. }     => false, true,      None, sequences.len() * 8;
    MoveEach { sequences, .. }        => false, true,      None, sequences.len() * 8;
    DropEach { sequences, .. }        => false, true,      None, sequences.len() * 8;
    ExpireDue                         => false, true,      None, 0;
    ReceiveMoved { messages, .. }     => true,  true,      None, messages.iter().map(MovedMessage::weight).sum();
    ConfirmMoves { moves, .. }        => false, true,      None, moves.len() * 8;
    AbandonMoves { moves, .. }        => false, true,      None, moves.len() * 8;
    Redrive { .. }                    => false, true,      None, 0;
    Purge { .. }                      => false, true,      None, 0;
    PurgeAll { .. }                   => false, true,      None, 0;
    SettleBySequence { verdicts, .. } => false, true,      None, verdicts.len() * EACH;
    OfferWithSqs { offers, .. }       => false, true,      None, offers.len() * 2 * EACH;
    ExtendForAttempt { numbers, .. }  => false, true,      None, numbers.len() * EACH;
    ForgetIds { .. }                  => false, true,      None, 0;
    LimitRows(limits)                 => false, true,      None, limits.queues.len() * 8;
    LimitLeases(limits)               => false, true,      None, limits.queues.len() * 8;
    IndexKeys { keys, .. }            => false, true,      None, keys.len() * EACH;
    SetKeyWindow(_)                   => false, true,      None, 0;
});

fn weight_of(ids: &[Option<MessageId>]) -> usize {
    ids.iter().flatten().map(|id| id.as_str().len()).sum()
}

/// Which producer numbers messages, and what it knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Numbering {
    /// The producer.
    pub producer: ProducerEpoch,
    /// It has the answers of all lower numbers, and will not ask for them again.
    pub answered_below: ProducerSequence,
}

/// A message to be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewMessage {
    /// Its body.
    pub body: Body,
    /// In which order it belongs.
    pub key: Option<OrderingKey>,
    /// How urgent it is.
    pub priority: MessagePriority,
    /// It is delivered so much later, at the earliest: up to [`MAX_SPAN`].
    pub delay: Millis,
    /// It is dropped so much later, unless somebody has leased it: 1 ms..=[`MAX_SPAN`].
    pub ttl: Option<Millis>,
    /// A message of this id is stored once within the queue's window.
    pub id: Option<MessageId>,
    /// Its producer's number.
    pub number: Option<ProducerSequence>,
}

impl NewMessage {
    /// True if a second try can be told from another message.
    const fn is_identified(&self) -> bool {
        self.id.is_some() || self.number.is_some()
    }

    fn weight(&self) -> usize {
        let key = self.key.as_ref().map_or(0, |key| key.as_str().len());
        let id = self.id.as_ref().map_or(0, |id| id.as_str().len());
        EACH + key + id + self.body.length as usize
    }
}

/// A message that moved here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MovedMessage {
    /// Of its move.
    pub number: MoveNumber,
    /// Where it was in the source.
    pub sequence: Sequence,
    /// Why it moves.
    pub cause: MoveCause,
    /// Its body.
    pub body: Body,
    /// In which order it belongs.
    pub key: Option<OrderingKey>,
    /// How urgent it is.
    pub priority: MessagePriority,
}

impl MovedMessage {
    fn weight(&self) -> usize {
        let key = self.key.as_ref().map_or(0, |key| key.as_str().len());
        EACH + key + self.body.length as usize
    }
}

/// Why a message moves to another queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MoveCause {
    /// It was given up.
    Dead {
        /// The reason.
        reason: DeathReason,
        /// How often it was tried.
        attempts: u32,
    },
    /// It gets another chance where it came from.
    Redrive,
    /// A move task sends it anew. Only [`QueueCommand::MoveEach`] begins such a move.
    Task {
        /// The destination's delay, up to [`MAX_SPAN`]. Data shards do not know it: the node that delivers fills it in.
        delay: Millis,
    },
}

/// Why a message was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DeathReason {
    /// It was tried as often as its queue allows.
    MaxDeliveries,
    /// A consumer rejected it.
    Rejected,
}

/// What a consumer has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Received {
    /// In which of its times.
    pub consumer: ConsumerEpoch,
    /// The last delivery that it has, and all before; 0 for none.
    pub last: DeliveryNumber,
}

/// Room that a consumer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Offer {
    /// The consumer.
    pub consumer: ConsumerEpoch,
    /// Ascending: an offer that is not above the last one is not counted again.
    pub number: OfferNumber,
    /// For so many messages.
    pub credit: u32,
}

/// The consumers of an offer that receive for clients of Amazon SQS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqsConsumers {
    /// 1..=[`MAX_OFFERS`].
    pub modes: BTreeMap<ConsumerEpoch, SqsMode>,
    /// The time of the receive. It is only shown to clients.
    pub wall: Timestamp,
}

/// How a client of Amazon SQS takes messages that have a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SqsMode {
    /// One of a key at a time.
    Standard,
    /// As many of a key as it has room for.
    Fifo,
}

/// What the next message of a partition is, as far as that decides where a consumer's credit goes. Greater ones go first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Head {
    /// Any credit will do.
    #[default]
    Plain,
    /// It has this priority, above 0, and goes before the less urgent messages of the queue's other partitions.
    Urgent(MessagePriority),
    /// Its lease has run out, and it is delivered alone. What is behind it waits.
    Suspect,
}
