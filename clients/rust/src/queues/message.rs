//! Messages.
//!
//! Invariant: a message that a node would refuse for its own sake is refused here, before it shares a
//! request with others. Its data travels with a checksum from the producer to the consumer.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use lockstep_model::queue::{
    command::MAX_SPAN,
    definition::DEFAULT_MESSAGE_BYTES,
    id::{MessageId, MessagePriority, OrderingKey},
};
use lockstep_proto::queue::v1 as wire;

use super::{error::PublishError, millis, to_millis};

/// Largest message, with its headers: the most that any queue allows.
const MAX_MESSAGE_BYTES: usize = DEFAULT_MESSAGE_BYTES as usize;

/// A message. Text and bytes turn into one: `producer.send("hello")`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// What it says: at most 1 MiB, with its headers.
    pub data: Bytes,
    /// Messages of one key are delivered in order, one at a time: at most 256 bytes. Empty: none.
    pub key: String,
    /// 0 to 9, the highest first. The order of a key comes before it.
    pub priority: u8,
    /// Deliver it so much later, at the earliest: up to a year.
    pub delay: Duration,
    /// Drop it after so long, unless it is with a consumer: up to a year, and longer than the delay, because
    /// both count from the publish. Default: never.
    pub ttl: Option<Duration>,
    /// A message of this id is stored once within the queue's id window, whoever publishes it: at most
    /// 256 bytes. Empty: none. Repeat it with the same key: another key may lead to another partition, which
    /// does not know the id.
    pub id: String,
    /// Free text beside the data.
    pub headers: BTreeMap<String, String>,
    /// The media type of the data. Empty: none.
    pub content_type: String,
}

/// Where a message was given up before it came to this queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The name of the queue.
    pub queue: String,
    /// The partition.
    pub partition: u32,
    /// Its place there.
    pub sequence: u64,
    /// `MAX_DELIVERIES`, `REJECTED` or `REDRIVEN`.
    pub reason: String,
    /// How often it was tried there.
    pub attempts: u32,
}

impl Message {
    /// A message with this data and nothing else.
    pub fn new(data: impl Into<Bytes>) -> Self {
        Self {
            data: data.into(),
            ..Self::default()
        }
    }

    /// With an ordering key: see [`Self::key`].
    #[must_use]
    pub fn with_key(mut self, key: impl Into<String>) -> Self {
        self.key = key.into();
        self
    }

    /// With an id: see [`Self::id`].
    #[must_use]
    pub fn with_id(mut self, id: impl Into<String>) -> Self {
        self.id = id.into();
        self
    }

    /// With a header more.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.insert(name.into(), value.into());
        self
    }

    /// With a delay: see [`Self::delay`].
    #[must_use]
    pub const fn with_delay(mut self, delay: Duration) -> Self {
        self.delay = delay;
        self
    }

    /// With a time to live: see [`Self::ttl`].
    #[must_use]
    pub const fn with_ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// With a priority: see [`Self::priority`].
    #[must_use]
    pub const fn with_priority(mut self, priority: u8) -> Self {
        self.priority = priority;
        self
    }

    /// For the wire, with its checksum.
    pub(super) fn into_wire(self) -> Result<wire::Message, PublishError> {
        self.check()?;
        let checksum = crc32fast::hash(&self.data);
        Ok(wire::Message {
            data: self.data,
            key: self.key,
            priority: self.priority.into(),
            delay_ms: to_millis(self.delay),
            ttl_ms: self.ttl.map_or(0, to_millis),
            id: self.id,
            headers: self.headers.into_iter().collect(),
            content_type: self.content_type,
            checksum: Some(checksum),
            number: 0,
        })
    }

    fn check(&self) -> Result<(), PublishError> {
        let invalid = |reason: String| PublishError::Invalid { reason };
        let headers = self.headers.iter();
        let bytes = self.data.len() + headers.map(|(k, v)| k.len() + v.len()).sum::<usize>();
        if bytes > MAX_MESSAGE_BYTES {
            return Err(invalid(format!(
                "a message of {bytes} bytes: at most {MAX_MESSAGE_BYTES} are allowed"
            )));
        }
        if !self.key.is_empty() {
            OrderingKey::new(&self.key).map_err(|error| invalid(error.to_string()))?;
        }
        if !self.id.is_empty() {
            MessageId::new(&self.id).map_err(|error| invalid(error.to_string()))?;
        }
        MessagePriority::new(self.priority).map_err(|error| invalid(error.to_string()))?;
        let longest = self.delay.max(self.ttl.unwrap_or_default());
        if to_millis(longest) > MAX_SPAN.0 {
            return Err(invalid(format!(
                "a delay or time to live of {longest:?}: at most a year is allowed"
            )));
        }
        if let Some(ttl) = self.ttl
            && (1..=to_millis(self.delay)).contains(&to_millis(ttl))
        {
            return Err(invalid(format!(
                "a time to live of {ttl:?} is over before the delay of {:?}: both count from the publish, so make it longer",
                self.delay
            )));
        }
        Ok(())
    }
}

impl From<wire::Message> for Message {
    fn from(message: wire::Message) -> Self {
        Self {
            data: message.data,
            key: message.key,
            priority: u8::try_from(message.priority).unwrap_or(u8::MAX),
            delay: millis(message.delay_ms),
            ttl: (message.ttl_ms > 0).then(|| millis(message.ttl_ms)),
            id: message.id,
            headers: message.headers.into_iter().collect(),
            content_type: message.content_type,
        }
    }
}

macro_rules! from_data {
    ($($data:ty),*) => {$(
        impl From<$data> for Message {
            fn from(data: $data) -> Self {
                Self::new(data)
            }
        }
    )*};
}

from_data!(&'static str, String, Vec<u8>, Bytes);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_no_node_takes_is_refused_here() {
        for (message, words) in [
            (
                Message::new(vec![0; MAX_MESSAGE_BYTES + 1]),
                "1048577 bytes",
            ),
            (Message::new("").with_key("k".repeat(257)), "ordering key"),
            (Message::new("").with_id("i".repeat(257)), "message id"),
            (Message::new("").with_priority(10), "priority 10"),
            (Message::new("").with_delay(Duration::MAX), "a year"),
            (
                Message::new("").with_delay(millis(3)).with_ttl(millis(3)),
                "before the delay",
            ),
        ] {
            let error = message.into_wire().unwrap_err();
            assert!(error.to_string().contains(words), "{error}");
        }
        let largest = Message::new(vec![7; MAX_MESSAGE_BYTES]);
        assert_eq!(Message::from(largest.clone().into_wire().unwrap()), largest);
    }
}
