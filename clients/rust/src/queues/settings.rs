//! What a queue is.
//!
//! Invariant: settings that were read are complete, so they can be changed and written back.

use std::time::Duration;

use lockstep_model::queue::{
    Overflow,
    definition::{
        DEFAULT_ID_WINDOW, DEFAULT_MAX_DELIVERIES, DEFAULT_MESSAGE_BYTES, DEFAULT_PARTITIONS,
        DEFAULT_VISIBILITY, MAX_IN_FLIGHT,
    },
};
use lockstep_proto::queue::v1 as wire;

use super::{millis, to_millis};

/// The settings of a queue. `partitions`, `visibility`, `max_deliveries` and `max_message_bytes` are zero by default,
/// which leaves them to the cluster; the defaults named here are those of a cluster that configures none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueSettings {
    /// 1 to 1,024, default 4; cannot be changed. More partitions spread the load over the nodes; a
    /// single one keeps the order of all messages.
    pub partitions: u32,
    /// How long a message is leased to a consumer that does not extend the lease: 1 s to 12 h, default
    /// 30 s.
    pub visibility: Duration,
    /// How often a message is tried before it is given up: 1 to 1,000, default 16.
    pub max_deliveries: u32,
    /// The queue that gets messages which are given up. Default none: they stay, as dead messages.
    pub dead_letter_queue: Option<String>,
    /// Serve only the first consumer of each partition; the next one takes over when it leaves.
    pub single_active_consumer: bool,
    /// Deliver nothing.
    pub paused: bool,
    /// True if it may exist only where every node encrypts its disk.
    pub require_encryption: bool,
    /// Most messages of a partition. Default none.
    pub max_length: Option<u64>,
    /// Most bytes of a partition's messages. Default none.
    pub max_bytes: Option<u64>,
    /// What happens to a message for which there is no room. Default: its publisher is refused.
    pub overflow: Overflow,
    /// Largest message in bytes: at most 1 MiB, which is the default. Headers count beyond their first KiB.
    pub max_message_bytes: u32,
    /// How long the ids of messages are remembered: at most a day, default 5 min.
    pub id_window: Duration,
    /// Most messages of a partition that one consumer has at a time: 1 to 4,096, which is the default.
    pub max_in_flight: u32,
}

impl Default for QueueSettings {
    fn default() -> Self {
        Self {
            partitions: 0,
            visibility: Duration::ZERO,
            max_deliveries: 0,
            dead_letter_queue: None,
            single_active_consumer: false,
            paused: false,
            require_encryption: false,
            max_length: None,
            max_bytes: None,
            overflow: Overflow::Reject,
            max_message_bytes: 0,
            id_window: millis(DEFAULT_ID_WINDOW.0),
            max_in_flight: MAX_IN_FLIGHT,
        }
    }
}

impl From<&QueueSettings> for wire::QueueSettings {
    fn from(settings: &QueueSettings) -> Self {
        Self {
            partitions: settings.partitions,
            visibility_ms: to_millis(settings.visibility),
            max_deliveries: settings.max_deliveries,
            dead_letter_queue: settings.dead_letter_queue.clone().unwrap_or_default(),
            single_active_consumer: settings.single_active_consumer,
            paused: settings.paused,
            require_encryption: settings.require_encryption,
            max_length: settings.max_length.unwrap_or_default(),
            max_bytes: settings.max_bytes.unwrap_or_default(),
            overflow: match settings.overflow {
                Overflow::Reject => wire::Overflow::Reject,
                Overflow::DropOldest => wire::Overflow::DropOldest,
            }
            .into(),
            max_message_bytes: settings.max_message_bytes,
            id_window_ms: to_millis(settings.id_window),
            max_in_flight: settings.max_in_flight,
            ..Self::default()
        }
    }
}

impl From<wire::QueueSettings> for QueueSettings {
    fn from(settings: wire::QueueSettings) -> Self {
        let default = Self::default();
        let count = |number: u32, default| if number == 0 { default } else { number };
        let span = |number: u64, default| if number == 0 { default } else { millis(number) };
        let bound = |number: u64| (number > 0).then_some(number);
        let overflow = match settings.overflow() {
            wire::Overflow::Unspecified | wire::Overflow::Reject => Overflow::Reject,
            wire::Overflow::DropOldest => Overflow::DropOldest,
        };
        Self {
            partitions: count(settings.partitions, DEFAULT_PARTITIONS),
            visibility: span(settings.visibility_ms, millis(DEFAULT_VISIBILITY.0)),
            max_deliveries: count(settings.max_deliveries, DEFAULT_MAX_DELIVERIES),
            dead_letter_queue: Some(settings.dead_letter_queue).filter(|name| !name.is_empty()),
            single_active_consumer: settings.single_active_consumer,
            paused: settings.paused,
            require_encryption: settings.require_encryption,
            max_length: bound(settings.max_length),
            max_bytes: bound(settings.max_bytes),
            overflow,
            max_message_bytes: count(settings.max_message_bytes, DEFAULT_MESSAGE_BYTES),
            id_window: span(settings.id_window_ms, default.id_window),
            max_in_flight: count(settings.max_in_flight, default.max_in_flight),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_survive_the_wire_and_what_is_left_out_is_left_to_the_cluster() {
        let settings = QueueSettings {
            partitions: 1,
            dead_letter_queue: Some("dead".to_owned()),
            max_bytes: Some(7),
            overflow: Overflow::DropOldest,
            ..wire::QueueSettings::default().into()
        };
        assert_eq!(
            QueueSettings::from(wire::QueueSettings::from(&settings)),
            settings
        );
        let open = wire::QueueSettings::from(&QueueSettings::default());
        assert_eq!((open.partitions, open.visibility_ms), (0, 0));
    }
}
