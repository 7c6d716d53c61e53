//! Queues and messages as JSON.
//!
//! Invariant: as in [`super`].

use std::collections::BTreeMap;

use lockstep_client::{
    Delivery, Depth, ExtraSettings, Message, Origin, Overflow, PartitionInfo, PeekedDetails,
    PeekedState, QueueDescription, QueueSettings,
};
use serde::Serialize;

use super::{hex_unless_text, millis};

/// `queue ls`.
#[derive(Debug, Serialize)]
pub(crate) struct QueueList {
    pub(crate) queues: Vec<Queue>,
    /// True if there are more than were asked for.
    pub(crate) truncated: bool,
}

/// `queue create`, `update`, `pause`, `resume` and `describe`, and one of `queue ls`.
#[derive(Debug, Serialize)]
pub(crate) struct Queue {
    pub(crate) name: String,
    pub(crate) revision: u64,
    pub(crate) manager: Option<String>,
    pub(crate) settings: Settings,
    /// Only where it was looked at.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub(crate) depth: Option<DepthRow>,
    /// Only of `describe`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) partitions: Option<Vec<Partition>>,
    /// What `peek --dead` shows: `dead`, `moving`, and the waiting messages that other queues gave up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dead_letters: Option<u64>,
    /// Those of `ready` that consumers could get now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deliverable: Option<u64>,
    /// Follow-ups that have not arrived in their queues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) follow_ups: Option<u64>,
    /// Those queues.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) follow_up_queues: Vec<String>,
    /// Its messages that wait in its dead-letter queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) in_dead_letter_queue: Option<u64>,
    /// The user who set its dead-letter queue, if that user has lost the right.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) suspended_dead_letter_maker: Option<String>,
    /// The topics that feed it. Only of `describe`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) topics: Option<Vec<String>>,
}

/// Settings of a queue.
#[derive(Debug, Serialize)]
pub(crate) struct Settings {
    pub(crate) partitions: u32,
    pub(crate) visibility_ms: u64,
    pub(crate) max_deliveries: u32,
    pub(crate) dead_letter_queue: Option<String>,
    pub(crate) single_active_consumer: bool,
    pub(crate) paused: bool,
    pub(crate) require_encryption: bool,
    pub(crate) max_length: Option<u64>,
    pub(crate) max_bytes: Option<u64>,
    pub(crate) overflow: &'static str,
    pub(crate) max_message_bytes: u32,
    pub(crate) id_window_ms: u64,
    pub(crate) max_in_flight: u32,
    /// This and the following: only of `describe`, and only if they are set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) retention_ms: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) count_timeouts: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) min_backoff_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_backoff_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) attempt_timeout_ms: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) dead_letters_block_key: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) deletion_protection: bool,
}

/// What a queue or a partition holds.
#[derive(Debug, Serialize)]
pub(crate) struct DepthRow {
    pub(crate) ready: u64,
    pub(crate) in_flight: u64,
    pub(crate) delayed: u64,
    pub(crate) dead: u64,
    pub(crate) moving: u64,
    pub(crate) bytes: u64,
    pub(crate) consumers: u64,
    pub(crate) oldest_ms: u64,
}

/// A partition of `queue describe`.
#[derive(Debug, Serialize)]
pub(crate) struct Partition {
    pub(crate) partition: u32,
    pub(crate) shard: u32,
    #[serde(flatten)]
    pub(crate) depth: DepthRow,
    pub(crate) published: u64,
    pub(crate) acknowledged: u64,
    pub(crate) delivered: u64,
    pub(crate) failed: u64,
    pub(crate) expired: u64,
    pub(crate) purged: u64,
    pub(crate) dropped: u64,
    pub(crate) moved: u64,
}

/// `queue publish`.
#[derive(Debug, Serialize)]
pub(crate) struct QueuePublished {
    pub(crate) queue: String,
    pub(crate) stored: u64,
    /// Stored before, under the same id.
    pub(crate) duplicates: u64,
}

/// `queue redrive`.
#[derive(Debug, Serialize)]
pub(crate) struct QueueRedriven {
    pub(crate) queue: String,
    pub(crate) messages: u64,
    /// Others that stay, because their queue does not exist.
    pub(crate) skipped: u64,
    /// Those of `messages` that have not arrived yet.
    pub(crate) moving: u64,
}

/// `queue purge`.
#[derive(Debug, Serialize)]
pub(crate) struct QueueMessages {
    pub(crate) queue: String,
    pub(crate) messages: u64,
}

/// `queue cancel`.
#[derive(Debug, Serialize)]
pub(crate) struct QueueCancelled {
    pub(crate) queue: String,
    pub(crate) id: String,
}

/// `queue rm`.
#[derive(Debug, Serialize)]
pub(crate) struct QueueRemoved {
    pub(crate) queue: String,
    pub(crate) removed: bool,
}

/// `queue peek`.
#[derive(Debug, Serialize)]
pub(crate) struct MessageList {
    pub(crate) messages: Vec<QueueMessage>,
}

/// A line of `queue consume`, and one of `queue peek`.
#[derive(Debug, Serialize)]
pub(crate) struct QueueMessage {
    pub(crate) partition: u32,
    pub(crate) sequence: u64,
    /// Failed tries.
    pub(crate) attempts: u32,
    pub(crate) age_ms: u64,
    /// Only of `peek`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) state: Option<&'static str>,
    pub(crate) key: String,
    pub(crate) priority: u8,
    pub(crate) id: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) content_type: String,
    /// As text: bytes that are none are replaced.
    pub(crate) data: String,
    /// The bytes, only where they are no text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) data_hex: Option<String>,
    /// Where it was given up, if that was in another queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) origin: Option<MessageOrigin>,
    /// The last error text that a consumer gave; of `consume` only in a dead-letter queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_error: Option<String>,
}

/// Where a message was given up.
#[derive(Debug, Serialize)]
pub(crate) struct MessageOrigin {
    pub(crate) queue: String,
    pub(crate) partition: u32,
    pub(crate) sequence: u64,
    pub(crate) reason: String,
    pub(crate) attempts: u32,
}

/// An overflow rule as it is written everywhere.
pub(crate) const fn overflow(overflow: Overflow) -> &'static str {
    match overflow {
        Overflow::Reject => "reject",
        Overflow::DropOldest => "drop-oldest",
    }
}

/// A message's state as it is written everywhere.
pub(crate) const fn peeked_state(state: PeekedState) -> &'static str {
    match state {
        PeekedState::Ready => "ready",
        PeekedState::Delayed => "delayed",
        PeekedState::InFlight => "in flight",
        PeekedState::Dead => "dead",
        PeekedState::Moving => "moving",
    }
}

impl Queue {
    pub(crate) fn with_extra(mut self, extra: ExtraSettings) -> Self {
        self.settings.retention_ms = extra.retention.map(millis);
        self.settings.count_timeouts = extra.count_timeouts;
        self.settings.labels = extra.labels;
        self.settings.min_backoff_ms = extra.min_backoff.map(millis);
        self.settings.max_backoff_ms = extra.max_backoff.map(millis);
        self.settings.attempt_timeout_ms = extra.attempt_timeout.map(millis);
        self.settings.dead_letters_block_key = extra.dead_letters_block_key;
        self.settings.deletion_protection = extra.deletion_protection;
        self
    }

    /// With what it holds.
    pub(crate) fn with_depth(found: &QueueDescription) -> Self {
        let info = &found.info;
        Self {
            dead_letters: Some(found.dead_letters()),
            deliverable: Some(found.deliverable),
            follow_ups: Some(found.follow_ups),
            follow_up_queues: found.follow_up_queues.clone(),
            in_dead_letter_queue: found.in_dead_letter_queue,
            suspended_dead_letter_maker: found.suspended_dead_letter_maker.clone(),
            depth: Some(info.depth().into()),
            ..Self::from(&info.queue)
        }
    }

    /// With what each partition holds too, and its topics.
    pub(crate) fn with_partitions(found: &QueueDescription, topics: Vec<String>) -> Self {
        Self {
            topics: Some(topics),
            partitions: Some(found.info.partitions.iter().map(Into::into).collect()),
            ..Self::with_depth(found)
        }
    }
}

impl From<&lockstep_client::Queue> for Queue {
    fn from(queue: &lockstep_client::Queue) -> Self {
        Self {
            name: queue.name.clone(),
            revision: queue.revision,
            manager: queue.manager.clone(),
            settings: (&queue.settings).into(),
            depth: None,
            partitions: None,
            dead_letters: None,
            deliverable: None,
            follow_ups: None,
            follow_up_queues: Vec::new(),
            in_dead_letter_queue: None,
            suspended_dead_letter_maker: None,
            topics: None,
        }
    }
}

impl From<&QueueSettings> for Settings {
    fn from(settings: &QueueSettings) -> Self {
        Self {
            partitions: settings.partitions,
            visibility_ms: millis(settings.visibility),
            max_deliveries: settings.max_deliveries,
            dead_letter_queue: settings.dead_letter_queue.clone(),
            single_active_consumer: settings.single_active_consumer,
            paused: settings.paused,
            require_encryption: settings.require_encryption,
            max_length: settings.max_length,
            max_bytes: settings.max_bytes,
            overflow: overflow(settings.overflow),
            max_message_bytes: settings.max_message_bytes,
            id_window_ms: millis(settings.id_window),
            max_in_flight: settings.max_in_flight,
            retention_ms: None,
            count_timeouts: false,
            labels: BTreeMap::new(),
            min_backoff_ms: None,
            max_backoff_ms: None,
            attempt_timeout_ms: None,
            dead_letters_block_key: false,
            deletion_protection: false,
        }
    }
}

impl From<Depth> for DepthRow {
    fn from(depth: Depth) -> Self {
        Self {
            ready: depth.ready,
            in_flight: depth.in_flight,
            delayed: depth.delayed,
            dead: depth.dead,
            moving: depth.moving,
            bytes: depth.bytes,
            consumers: depth.consumers,
            oldest_ms: millis(depth.oldest),
        }
    }
}

impl From<&PartitionInfo> for Partition {
    fn from(info: &PartitionInfo) -> Self {
        let totals = &info.totals;
        Self {
            partition: info.partition,
            shard: info.shard.0,
            depth: info.depth.into(),
            published: totals.published,
            acknowledged: totals.acknowledged,
            delivered: totals.delivered,
            failed: totals.failed,
            expired: totals.expired,
            purged: totals.purged,
            dropped: totals.dropped,
            moved: totals.moved,
        }
    }
}

impl QueueMessage {
    fn new(message: &Message, origin: Option<&Origin>) -> Self {
        Self {
            partition: 0,
            sequence: 0,
            attempts: 0,
            age_ms: 0,
            state: None,
            last_error: None,
            key: message.key.clone(),
            priority: message.priority,
            id: message.id.clone(),
            headers: message.headers.clone(),
            content_type: message.content_type.clone(),
            data: String::from_utf8_lossy(&message.data).into_owned(),
            data_hex: hex_unless_text(&message.data),
            origin: origin.map(|origin| MessageOrigin {
                queue: origin.queue.clone(),
                partition: origin.partition,
                sequence: origin.sequence,
                reason: origin.reason.clone(),
                attempts: origin.attempts,
            }),
        }
    }
}

impl From<&Delivery> for QueueMessage {
    fn from(received: &Delivery) -> Self {
        Self {
            partition: received.partition,
            sequence: received.sequence,
            attempts: received.attempts,
            age_ms: millis(received.age),
            last_error: received.origin_error().map(str::to_owned),
            ..Self::new(&received.message, received.origin.as_ref())
        }
    }
}

impl From<&PeekedDetails> for QueueMessage {
    fn from(details: &PeekedDetails) -> Self {
        let seen = &details.peeked;
        Self {
            last_error: details.last_error.clone(),
            partition: seen.partition,
            sequence: seen.sequence,
            attempts: seen.attempts,
            age_ms: millis(seen.age),
            state: seen.state.map(peeked_state),
            ..Self::new(&seen.message, seen.origin.as_ref())
        }
    }
}
