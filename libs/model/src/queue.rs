//! The queues of a data shard: partitions, their messages, and who has leased them.
//!
//! Invariants: a message that was acknowledged to its publisher is there until a consumer acknowledges
//! it, or it is dropped for a reason that is counted; at any time at most one consumer has leased it; of
//! the messages of one key at most one is leased, or one batch of an SQS receive, and they are leased in their order.
//!
//! # Delivery
//! Credit is no part of the state: the leader keeps it, and puts [`QueueCommand::Offer`] into the entries
//! that it writes anyway. Applying one leases ready messages to these offers, and gives back what it has
//! no message for; so a consumer's credit strands in no partition, and a dead stream is leased nothing.
//! Deliveries are numbered densely for each consumer. The leader carries the effect out; if it dies
//! before, the consumer attaches to the next one, names the last number that it has, and is sent the
//! rest again under the same numbers.
//!
//! # Order
//! The highest priority first. Within one, messages without a key by their sequence, and those with keys
//! in turn: each open key once in a round, its first message. Rows and plain messages have rounds of their own, and
//! alternate. A key's order beats priority: a key ranks as its first message does. A message that failed keeps its
//! place, and one with a key holds back the others of its key until it is tried again. One that was published for later
//! has no place until it is due, and then the one of its sequence; within [`QueueCommand::HoldingKeys`] it has that
//! place at once. All this holds within the [`KeyWindow`]: messages with keys beyond it wait until it reaches them.
//!
//! # Time
//! That of the shard's [expiry clock](crate::types::clock). TTLs and delays end when it advances. Leases run out only by
//! [`QueueCommand::ExpireDue`], so that a new leader can give consumers time to find it.

mod attach;
pub mod attempt;
mod attempt_timeout;
mod ballast;
mod bodies;
mod by_sequence;
mod cancel;
pub mod command;
mod dead;
mod define;
pub mod definition;
mod disk;
pub mod effect;
mod expire;
pub mod export;
mod failure;
mod follow_up;
mod former_ids;
pub mod id;
mod import;
mod index;
mod key_hashes;
mod key_order;
mod key_window;
pub mod labels;
mod lease;
mod limits;
mod message;
mod message_set;
mod offer;
mod order;
mod partition;
mod plain;
mod publish;
mod purge;
pub mod query;
pub mod reply;
mod retention;
pub mod retry;
pub mod route;
mod row;
mod rows;
mod scheduled;
mod settle;
mod snapshot;
mod sqs;
mod stage;
mod succeed;
mod suspect;
mod timer;
mod transfer;
mod usage;
mod view;
mod window;
mod work;

#[cfg(test)]
#[path = "../tests/suite/seed.rs"]
pub(crate) mod seed;

pub use attach::AttachedConsumer;
pub use attempt_timeout::ATTEMPT_TIMED_OUT;
pub use command::{Head, QueueCommand};
pub use definition::{Definition, Overflow};
pub use effect::{Delivery, MoveOrder, Origin, QueueEffect};
pub use failure::{ErrorText, MAX_ERROR_BYTES};
pub use follow_up::{MAX_FOLLOW_UPS, PendingFollowUp};
pub use key_window::{KeyDemand, KeyWindow};
pub use labels::Labels;
pub use lease::{CONSUMER_LIFE, MAX_CONSUMERS};
pub use limits::{LimitedQueues, MAX_LIMITED_LEASES, MAX_LIMITED_QUEUES};
pub use partition::{Counts, Totals};
pub use query::{QueueAnswer, QueueQuery};
pub use reply::{Offered, Published, QueueRefusal, QueueReply};
pub use retry::RetryPolicy;
pub use scheduled::MAX_SCHEDULE_WINDOWS;
pub use suspect::{FIRST_ISOLATION, Oldest};
pub use window::{MAX_IDS, MAX_PRODUCERS, MAX_WINDOW, PRODUCER_LIFE, PRODUCER_SILENCE, ScheduleId};

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    collections::{cow_map::CowMap, sequence_set::SequenceSet},
    types::id::{LogIndex, ShardTime, Timestamp},
};
use attempt::ReceiveAttempt;
use failure::Failures;
use id::{ConsumerEpoch, MessageId, MoveNumber, PartitionId, QueueId};
use index::Index;
use key_hashes::KeyHashes;
use lease::{Consumer, Lease};
use limits::LeaseLimits;
use order::Order;
use partition::Partition;
use row::MessageAt;
use rows::Rows;
use window::{Numberer, RememberedId, Window};

/// Most messages of a shard that are more than a place in the order, until its leader logs
/// [`LimitedQueues`]. Few in tests of this crate, which reach them.
pub const MAX_ROWS: usize = if cfg!(test) { 8 } else { 1_000_000 };

/// The log entry in hand. Its bodies are counted from 0: those of each command that has
/// [bodies](QueueCommand::bodies), in the order of commands and messages, whether they are stored or not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// Its place in the log.
    pub index: LogIndex,
    /// The shard's time. Never earlier than that of the entry before.
    pub at: ShardTime,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct Queues {
    definitions: CowMap<QueueId, Known>,
    /// Ids of queues that were removed.
    gone: SequenceSet,
    partitions: CowMap<PartitionId, Partition>,
    rows: Rows,
    /// The keys of plain messages, unless they are in a tail.
    hashes: KeyHashes,
    key_window: KeyWindow,
    /// The queues that stored entries give no rows. None until the leader first logs limits of either kind.
    row_limits: Option<LimitedQueues>,
    lease_limits: LeaseLimits,
    leases: CowMap<MessageAt, Lease>,
    consumers: CowMap<(PartitionId, ConsumerEpoch), Consumer>,
    windows: CowMap<(PartitionId, Numberer), Window>,
    ids: CowMap<(PartitionId, MessageId), RememberedId>,
    failures: Failures,
    /// When a client of Amazon SQS first received each message.
    first_received: CowMap<MessageAt, Timestamp>,
    /// The leases that answer a receive attempt.
    attempts: CowMap<MessageAt, ReceiveAttempt>,
    /// When each lease began, in queues with an attempt timeout.
    lease_starts: CowMap<MessageAt, ShardTime>,
    /// The ids by which delayed messages can be cancelled.
    delayed_ids: CowMap<MessageAt, MessageId>,
    follow_ups: CowMap<(PartitionId, MoveNumber), PendingFollowUp>,
    index: Index,
    /// The entry in hand; no part of the state.
    entry: Entry,
    /// True if it has advanced the clock. Stored entries that do not must keep their effect, so some rules depend on this.
    is_advanced: bool,
    /// How many of its bodies were seen.
    bodies: u32,
    /// Whether messages of the command in hand may overtake each other.
    order: Order,
    /// Whether its delayed messages hold their keys.
    holds_keys: bool,
    /// Where something may have become ready by it.
    touched: BTreeSet<PartitionId>,
    /// When the next thing was due before it.
    due_before: Option<ShardTime>,
    effects: Vec<QueueEffect>,
}

/// A definition that came.
#[derive(Clone, Debug)]
struct Known {
    revision: u64,
    definition: Arc<Definition>,
}

impl Queues {
    /// None.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// An entry is in hand: its commands follow, and then [`Queues::finish`].
    pub fn begin(&mut self, entry: Entry) {
        self.entry = entry;
        self.is_advanced = false;
        self.bodies = 0;
        self.due_before = self.next_due();
    }

    /// Applies a command of the entry in hand.
    ///
    /// # Errors
    /// If it is refused; it has then changed nothing.
    // A table: rustfmt would give every field a line.
    #[rustfmt::skip]
    pub fn execute(&mut self, command: QueueCommand) -> Result<QueueReply, QueueRefusal> {
        match command {
            QueueCommand::Set { queue, revision, definition } => self.set(queue, revision, definition),
            QueueCommand::Remove { queue } => Ok(self.remove(queue)),
            QueueCommand::Publish { partition, producer, messages } => self.publish(partition, producer, messages),
            QueueCommand::OpenProducer { partition, producer } => self.open_producer(partition, producer),
            QueueCommand::CloseProducer { queue, producer } => Ok(self.close_producer(queue, producer)),
            QueueCommand::InOrder(command, after) => self.in_order(*command, after),
            QueueCommand::WithFormerIds(command, ids) => self.with_former_ids(*command, ids),
            QueueCommand::Scheduled(command, schedule, time) => self.publish_scheduled(*command, schedule, time),
            QueueCommand::HoldingKeys(command) => self.holding_keys(*command),
            QueueCommand::WithCancelIds(command, ids) => self.with_cancel_ids(*command, ids),
            QueueCommand::CancelDelayed { queue, id } => self.cancel_delayed(queue, &id),
            QueueCommand::AckWithFollowUps { partition, consumer, follow_ups } => {
                self.ack_with_follow_ups(partition, consumer, follow_ups)
            }
            QueueCommand::ReceiveFollowUps { partition, source, confirmed_below, messages } => {
                self.receive_follow_ups(partition, source, confirmed_below, messages)
            }
            QueueCommand::ExtendForAttempt { partition, consumer, numbers, by, attempt } => {
                self.extend_for_attempt(partition, consumer, &numbers, by, attempt)
            }
            QueueCommand::Attach { partition, consumer, received } => self.attach(partition, consumer, received),
            QueueCommand::Detach { partition, consumer } => self.detach(partition, consumer),
            QueueCommand::Offer { partition, offers } => self.offer(partition, Head::Plain, &offers, None),
            QueueCommand::OfferFor { partition, head, offers } => self.offer(partition, head, &offers, None),
            QueueCommand::OfferWithSqs { partition, head, offers, sqs } => self.offer(partition, head, &offers, Some(&sqs)),
            QueueCommand::ForgetIds { partition, below } => self.forget_ids(partition, below),
            QueueCommand::MarkOldest { partition, consumer, number, oldest } => {
                self.mark_oldest(partition, consumer, number, oldest)
            }
            QueueCommand::SettleWithErrors { partition, consumer, verdicts, errors } => {
                self.settle_with_errors(partition, consumer, &verdicts, errors)
            }
            QueueCommand::RedriveEach { partition, sequences } => self.redrive_each(partition, &sequences),
            QueueCommand::MoveEach { partition, sequences, to } => self.move_each(partition, &sequences, to),
            QueueCommand::DropEach { partition, sequences } => self.drop_each(partition, &sequences),
            QueueCommand::Settle { partition, consumer, verdicts } => self.settle(partition, consumer, &verdicts),
            QueueCommand::LimitRows(limits) => Ok(self.limit_rows(limits)),
            QueueCommand::LimitLeases(limits) => Ok(self.limit_leases(limits)),
            QueueCommand::IndexKeys { partition, keys } => self.index_keys(partition, &keys),
            QueueCommand::SetKeyWindow(size) => Ok(self.set_key_window(size)),
            QueueCommand::ExpireDue => Ok(self.expire_due()),
            QueueCommand::ReceiveMoved { partition, source, confirmed_below, messages } => {
                self.receive_moved(partition, source, confirmed_below, messages)
            }
            QueueCommand::ConfirmMoves { partition, moves } => self.confirm_moves(partition, &moves),
            QueueCommand::AbandonMoves { partition, moves } => self.abandon_moves(partition, &moves),
            QueueCommand::Redrive { partition, below } => self.redrive(partition, below),
            QueueCommand::Purge { partition, below } => self.purge(partition, below),
            QueueCommand::PurgeAll { partition, below } => self.purge_all(partition, below),
            QueueCommand::SettleBySequence { partition, verdicts } => self.settle_by_sequence(partition, &verdicts),
        }
    }

    /// The entry is done: what the leader does now, in order.
    pub fn finish(&mut self) -> Vec<QueueEffect> {
        for partition in std::mem::take(&mut self.touched) {
            self.time_retention(partition);
            if self.key_demand(partition).is_some() {
                self.effects.push(QueueEffect::KeysWanted);
            }
            match self.head(partition, self.entry.at) {
                None => {}
                Some(head) if head == Head::Plain || !self.is_advanced => {
                    self.effects.push(QueueEffect::Available { partition });
                }
                Some(head) => self
                    .effects
                    .push(QueueEffect::AvailableFor { partition, head }),
            }
        }
        self.index.resize_ballast();
        let due = self.next_due();
        if due != self.due_before {
            self.effects.push(QueueEffect::NextDue(due));
        }
        std::mem::take(&mut self.effects)
    }

    /// When [`QueueCommand::ExpireDue`] is to be proposed; none if nothing will be due.
    #[must_use]
    pub fn next_due(&self) -> Option<ShardTime> {
        self.index.first_due().map(|(at, _)| at)
    }

    /// The definition of a queue that takes messages, and of which a partition lives here.
    fn open_definition(&self, id: PartitionId) -> Result<Arc<Definition>, QueueRefusal> {
        let definition = self.definition(id)?;
        if definition.closed {
            let queue = id.queue;
            return Err(QueueRefusal::QueueClosed { queue });
        }
        Ok(definition)
    }

    /// The definition of a queue of which a partition lives here.
    fn definition(&self, id: PartitionId) -> Result<Arc<Definition>, QueueRefusal> {
        let PartitionId { queue, number } = id;
        match self.definitions.get(&queue) {
            Some(known) if known.definition.hosted.contains(&number) => {
                Ok(Arc::clone(&known.definition))
            }
            Some(_) => Err(QueueRefusal::NotHosted { partition: id }),
            None if self.gone.contains(queue.0) => Err(QueueRefusal::QueueGone { queue }),
            None => Err(QueueRefusal::NoQueue { queue }),
        }
    }
}
