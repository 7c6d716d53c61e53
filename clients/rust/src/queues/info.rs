//! Queues as the cluster reports them.
//!
//! Invariant: this adds nothing to what the nodes say, except sums.

use std::{collections::BTreeMap, time::Duration};

use lockstep_model::id::ShardId;
use lockstep_proto::queue::v1 as wire;

use super::{
    extra::ExtraSettings,
    message::{Message, Origin},
    millis, origin,
    settings::QueueSettings,
};

/// A queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queue {
    /// Its name.
    pub name: String,
    /// What it is.
    pub settings: QueueSettings,
    /// Grows with every change of the settings.
    pub revision: u64,
    /// What manages the queue, such as a Kubernetes object: nothing else can change it.
    pub manager: Option<String>,
}

/// A queue, and what it holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueInfo {
    /// What it is.
    pub queue: Queue,
    /// What each partition holds.
    pub partitions: Vec<PartitionInfo>,
}

/// All that is known of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueDescription {
    /// Its settings, and what it holds.
    pub info: QueueInfo,
    /// Its other settings, such as its retention and its backoff.
    pub extra: ExtraSettings,
    /// By partition: how many of the ready and delayed messages another queue has given up.
    pub dead_letters_received: BTreeMap<u32, u64>,
    /// How many of its messages wait in its dead-letter queue; none if it has none, or the number is unknown.
    pub in_dead_letter_queue: Option<u64>,
    /// Some while its dead letters stay here: the user who set its dead-letter queue, and has lost the right to one of the two.
    pub suspended_dead_letter_maker: Option<String>,
    /// How many of the ready messages consumers could get now: all without a key, and one of each key that is not blocked.
    /// 0 while the queue is paused. Scale workers by this, together with the messages in flight.
    pub deliverable: u64,
    /// How many [follow-ups](super::Delivery::set_follow_up) have not arrived in their queues yet.
    pub follow_ups: u64,
    /// The queues that these wait for.
    pub follow_up_queues: Vec<String>,
}

impl QueueDescription {
    /// How many [dead letters](super::Queues::dead_letters) the queue holds: its own, and those of other queues.
    #[must_use]
    pub fn dead_letters(&self) -> u64 {
        let depth = self.info.depth();
        depth.dead + depth.moving + self.dead_letters_received.values().sum::<u64>()
    }
}

/// A partition of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionInfo {
    /// Its number, from 0.
    pub partition: u32,
    /// The shard that keeps it.
    pub shard: ShardId,
    /// What it holds now.
    pub depth: Depth,
    /// What has happened in it since the queue was created.
    pub totals: QueueTotals,
}

/// What a queue or a partition holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Depth {
    /// Messages that are due, also those that wait for another one of their key.
    pub ready: u64,
    /// Messages to be delivered later.
    pub delayed: u64,
    /// Messages with consumers.
    pub in_flight: u64,
    /// Messages that were given up, and are kept.
    pub dead: u64,
    /// Messages on their way to another queue.
    pub moving: u64,
    /// Bytes of all of them.
    pub bytes: u64,
    /// Consumers. Most are served by all partitions, so a queue has as many as its busiest partition.
    pub consumers: u64,
    /// Age of the oldest message that is ready, delayed or in flight; zero if there is none.
    pub oldest: Duration,
}

/// Messages that have been published, and what became of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueTotals {
    /// Stored.
    pub published: u64,
    /// Done.
    pub acknowledged: u64,
    /// Deliveries to consumers.
    pub delivered: u64,
    /// Tries that failed, or whose lease ran out.
    pub failed: u64,
    /// Dropped because their time to live was over.
    pub expired: u64,
    /// Purged.
    pub purged: u64,
    /// Dropped to make room for others.
    pub dropped: u64,
    /// Moved to another queue.
    pub moved: u64,
}

/// A message as [`super::Queues::peek`] sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct PeekedMessage {
    /// Where it is.
    pub partition: u32,
    /// Its place there.
    pub sequence: u64,
    /// The message, with what is left of its delay and its time to live.
    pub message: Message,
    /// What it is waiting for; none if the server sent a state that this version does not know.
    pub state: Option<PeekedState>,
    /// How often it was tried.
    pub attempts: u32,
    /// How long ago it was published.
    pub age: Duration,
    /// Where it was given up, if that was in another queue.
    pub origin: Option<Origin>,
    /// Its size with its headers.
    pub bytes: u32,
}

/// What a message is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeekedState {
    /// A consumer.
    Ready,
    /// Its time.
    Delayed,
    /// The consumer that has it.
    InFlight,
    /// Nothing: it was given up.
    Dead,
    /// The queue that it moves to.
    Moving,
}

impl QueueInfo {
    /// What all partitions hold together.
    #[must_use]
    pub fn depth(&self) -> Depth {
        let partitions = self.partitions.iter().map(|partition| partition.depth);
        partitions.fold(Depth::default(), |sum, one| Depth {
            ready: sum.ready + one.ready,
            delayed: sum.delayed + one.delayed,
            in_flight: sum.in_flight + one.in_flight,
            dead: sum.dead + one.dead,
            moving: sum.moving + one.moving,
            bytes: sum.bytes + one.bytes,
            consumers: sum.consumers.max(one.consumers),
            oldest: sum.oldest.max(one.oldest),
        })
    }
}

impl From<wire::Queue> for Queue {
    fn from(queue: wire::Queue) -> Self {
        Self {
            name: queue.name,
            settings: queue.settings.unwrap_or_default().into(),
            revision: queue.revision,
            manager: Some(queue.manager).filter(|manager| !manager.is_empty()),
        }
    }
}

impl From<wire::GetQueueResponse> for QueueInfo {
    fn from(found: wire::GetQueueResponse) -> Self {
        Self {
            queue: found.queue.unwrap_or_default().into(),
            partitions: found.partitions.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<wire::PartitionInfo> for PartitionInfo {
    fn from(info: wire::PartitionInfo) -> Self {
        let totals = info.totals.unwrap_or_default();
        Self {
            partition: info.partition,
            shard: ShardId(info.shard),
            depth: Depth {
                ready: info.ready,
                delayed: info.delayed,
                in_flight: info.in_flight,
                dead: info.dead,
                moving: info.moving,
                bytes: info.bytes,
                consumers: info.consumers,
                oldest: millis(info.oldest_age_ms),
            },
            totals: QueueTotals {
                published: totals.published,
                acknowledged: totals.acknowledged,
                delivered: totals.delivered,
                failed: totals.failed,
                expired: totals.expired,
                purged: totals.purged,
                dropped: totals.dropped,
                moved: totals.moved,
            },
        }
    }
}

impl From<wire::PeekedMessage> for PeekedMessage {
    fn from(seen: wire::PeekedMessage) -> Self {
        let state = match seen.state() {
            wire::MessageState::Unspecified => None,
            wire::MessageState::Ready => Some(PeekedState::Ready),
            wire::MessageState::Delayed => Some(PeekedState::Delayed),
            wire::MessageState::InFlight => Some(PeekedState::InFlight),
            wire::MessageState::Dead => Some(PeekedState::Dead),
            wire::MessageState::Moving => Some(PeekedState::Moving),
        };
        Self {
            partition: seen.partition,
            sequence: seen.sequence,
            message: seen.message.unwrap_or_default().into(),
            state,
            attempts: seen.attempts,
            age: millis(seen.age_ms),
            origin: seen.origin.map(origin),
            bytes: seen.bytes,
        }
    }
}
