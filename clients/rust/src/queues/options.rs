//! The builder for a queue's settings.
//!
//! Invariant: what was not set is the default in a new queue, and stays as it is in a change.

use std::{collections::BTreeMap, time::Duration};

use lockstep_model::queue::Overflow;
use lockstep_proto::queue::v1 as wire;

use super::{ExtraSettings, QueueSettings, to_millis};

/// Settings for [`Queues::create_with`](super::Queues::create_with), [`declare_with`](super::Queues::declare_with) and
/// [`change_with`](super::Queues::change_with). What is not set is the default in a new queue, and stays as it is in a
/// change. A cluster may configure other defaults than the usual ones.
///
/// ```
/// # use std::time::Duration;
/// let options = lockstep_client::QueueOptions::new()
///     .partitions(1)
///     .retention(Duration::from_secs(3_600))
///     .label("team", "shop");
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
#[non_exhaustive]
pub struct QueueOptions {
    partitions: Option<u32>,
    visibility: Option<Duration>,
    max_deliveries: Option<u32>,
    dead_letter_queue: Option<Option<String>>,
    single_active_consumer: Option<bool>,
    paused: Option<bool>,
    require_encryption: Option<bool>,
    max_length: Option<Option<u64>>,
    max_bytes: Option<Option<u64>>,
    overflow: Option<Overflow>,
    max_message_bytes: Option<u32>,
    id_window: Option<Duration>,
    max_in_flight: Option<u32>,
    retention: Option<Option<Duration>>,
    count_timeouts: Option<bool>,
    min_backoff: Option<Option<Duration>>,
    max_backoff: Option<Option<Duration>>,
    attempt_timeout: Option<Option<Duration>>,
    dead_letters_block_key: Option<bool>,
    deletion_protection: Option<bool>,
    /// A label without a value is removed.
    labels: BTreeMap<String, Option<String>>,
}

impl QueueOptions {
    /// Options that set nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// 1 to 1,024, usually 4 by default, and 1 for a name that ends in `.fifo`.
    /// More partitions spread the load over the nodes; a single one keeps the order of
    /// all messages. Fixed at creation: a change is refused with [`crate::Reason::FixedPartitions`].
    pub const fn partitions(mut self, count: u32) -> Self {
        self.partitions = Some(count);
        self
    }

    /// How long a message is leased to a consumer that does not extend the lease: 1 s to 12 h, usually 30 s by default.
    pub const fn visibility(mut self, timeout: Duration) -> Self {
        self.visibility = Some(timeout);
        self
    }

    /// How often a message is tried before it is given up: 1 to 1,000, usually 16 by default. `u32::MAX`: without limit.
    pub const fn max_deliveries(mut self, count: u32) -> Self {
        self.max_deliveries = Some(count);
        self
    }

    /// The queue that gets messages which are given up; it must exist. Default `None`: they stay, as dead messages.
    pub fn dead_letter_queue<'a>(mut self, name: impl Into<Option<&'a str>>) -> Self {
        self.dead_letter_queue = Some(name.into().map(str::to_owned));
        self
    }

    /// Serves only the first consumer of each partition; the next one takes over when it leaves. Default false.
    pub const fn single_active_consumer(mut self, enabled: bool) -> Self {
        self.single_active_consumer = Some(enabled);
        self
    }

    /// Delivers nothing. Default false.
    pub const fn paused(mut self, paused: bool) -> Self {
        self.paused = Some(paused);
        self
    }

    /// Has the cluster refuse these settings unless every node encrypts its disk. Default false.
    pub const fn require_encryption(mut self, required: bool) -> Self {
        self.require_encryption = Some(required);
        self
    }

    /// Most messages of a partition. Default `None`.
    pub fn max_length(mut self, count: impl Into<Option<u64>>) -> Self {
        self.max_length = Some(count.into());
        self
    }

    /// Most bytes of a partition's messages. Default `None`.
    pub fn max_bytes(mut self, bytes: impl Into<Option<u64>>) -> Self {
        self.max_bytes = Some(bytes.into());
        self
    }

    /// What happens to a message for which there is no room. Default: its publisher is refused.
    pub const fn overflow(mut self, overflow: Overflow) -> Self {
        self.overflow = Some(overflow);
        self
    }

    /// Largest message in bytes: up to the cluster's limit, usually 1 MiB, which is the default. Headers count beyond
    /// their first KiB.
    pub const fn max_message_bytes(mut self, bytes: u32) -> Self {
        self.max_message_bytes = Some(bytes);
        self
    }

    /// How long the ids of messages are remembered: at most a day, default 5 min.
    pub const fn id_window(mut self, window: Duration) -> Self {
        self.id_window = Some(window);
        self
    }

    /// Most messages of a partition that one consumer has at a time: 1 to 4,096, which is the default.
    pub const fn max_in_flight(mut self, count: u32) -> Self {
        self.max_in_flight = Some(count);
        self
    }

    /// Drops a message so long after it came, unless it is with a consumer or dead: 1 s to a year. Default `None`:
    /// never.
    pub fn retention(mut self, retention: impl Into<Option<Duration>>) -> Self {
        self.retention = Some(retention.into());
        self
    }

    /// Counts every lease that runs out as a try, and does not deliver its message alone afterwards. Default false.
    pub const fn count_timeouts(mut self, enabled: bool) -> Self {
        self.count_timeouts = Some(enabled);
        self
    }

    /// The delay after the first failed try, up to a year. It doubles with each try, and varies by up to 20 %. Once this or
    /// [`Self::max_backoff`] is set, it follows every failed try that names no delay. Default `None`: only
    /// [`nack_with_backoff`](super::Delivery::nack_with_backoff) and workers back off, and begin with 1 s.
    pub fn min_backoff(mut self, delay: impl Into<Option<Duration>>) -> Self {
        self.min_backoff = Some(delay.into());
        self
    }

    /// The longest such delay: from [`Self::min_backoff`] to a year. Default `None`: a minute, or that if it is longer.
    pub fn max_backoff(mut self, delay: impl Into<Option<Duration>>) -> Self {
        self.max_backoff = Some(delay.into());
        self
    }

    /// Fails a try after so long at the latest, although its lease is extended: 1 s to a year. Default `None`: never.
    pub fn attempt_timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        self.attempt_timeout = Some(timeout.into());
        self
    }

    /// Lets a dead letter hold back its key until it is redriven or deleted. Not with a dead-letter queue. Default false.
    pub const fn dead_letters_block_key(mut self, enabled: bool) -> Self {
        self.dead_letters_block_key = Some(enabled);
        self
    }

    /// Has the cluster refuse to delete the queue, with [`crate::Reason::DeletionProtected`]. Default false.
    pub const fn deletion_protection(mut self, enabled: bool) -> Self {
        self.deletion_protection = Some(enabled);
        self
    }

    /// Sets one label; a change keeps the others. A queue has at most 80, with 10 KiB together. Clients of Amazon SQS
    /// see them as tags, except those that begin with `sqs.`.
    pub fn label(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(name.into(), Some(value.into()));
        self
    }

    /// Removes one label, if the queue has it.
    pub fn remove_label(mut self, name: impl Into<String>) -> Self {
        self.labels.insert(name.into(), None);
        self
    }

    /// True if they say whether the queue is paused, and say otherwise than these settings.
    pub(super) fn differs_in_pause(&self, settings: &QueueSettings) -> bool {
        self.paused.is_some_and(|paused| paused != settings.paused)
    }

    /// Overwrites what was set.
    pub(super) fn apply(&self, settings: &mut QueueSettings, extra: &mut ExtraSettings) {
        // Without `..`, so that a new field cannot be forgotten here.
        let Self {
            partitions,
            visibility,
            max_deliveries,
            dead_letter_queue,
            single_active_consumer,
            paused,
            require_encryption,
            max_length,
            max_bytes,
            overflow,
            max_message_bytes,
            id_window,
            max_in_flight,
            retention,
            count_timeouts,
            min_backoff,
            max_backoff,
            attempt_timeout,
            dead_letters_block_key,
            deletion_protection,
            labels,
        } = self.clone();
        set(&mut settings.partitions, partitions);
        set(&mut settings.visibility, visibility);
        set(&mut settings.max_deliveries, max_deliveries);
        set(&mut settings.dead_letter_queue, dead_letter_queue);
        set(&mut settings.single_active_consumer, single_active_consumer);
        set(&mut settings.paused, paused);
        set(&mut settings.require_encryption, require_encryption);
        set(&mut settings.max_length, max_length);
        set(&mut settings.max_bytes, max_bytes);
        set(&mut settings.overflow, overflow);
        set(&mut settings.max_message_bytes, max_message_bytes);
        set(&mut settings.id_window, id_window);
        set(&mut settings.max_in_flight, max_in_flight);
        set(&mut extra.retention, retention);
        set(&mut extra.count_timeouts, count_timeouts);
        set(&mut extra.min_backoff, min_backoff);
        set(&mut extra.max_backoff, max_backoff);
        set(&mut extra.attempt_timeout, attempt_timeout);
        set(&mut extra.dead_letters_block_key, dead_letters_block_key);
        set(&mut extra.deletion_protection, deletion_protection);
        for (name, value) in labels {
            match value {
                Some(value) => extra.labels.insert(name, value),
                None => extra.labels.remove(&name),
            };
        }
    }

    /// The settings of a new queue. Extra settings that were not set are left out, so that a queue which exists may have
    /// any.
    pub(super) fn to_wire(&self) -> wire::QueueSettings {
        let (mut settings, mut extra) = (QueueSettings::default(), ExtraSettings::default());
        self.apply(&mut settings, &mut extra);
        let pairs = extra.labels.into_iter().collect();
        wire::QueueSettings {
            retention_ms: self.retention.map(|span| span.map_or(0, to_millis)),
            count_timeouts: self.count_timeouts,
            min_backoff_ms: self.min_backoff.map(|span| span.map_or(0, to_millis)),
            max_backoff_ms: self.max_backoff.map(|span| span.map_or(0, to_millis)),
            attempt_timeout_ms: self.attempt_timeout.map(|span| span.map_or(0, to_millis)),
            dead_letters_block_key: self.dead_letters_block_key,
            deletion_protection: self.deletion_protection,
            labels: (!self.labels.is_empty()).then_some(wire::Labels { pairs }),
            ..(&settings).into()
        }
    }
}

fn set<T>(setting: &mut T, option: Option<T>) {
    if let Some(value) = option {
        *setting = value;
    }
}
