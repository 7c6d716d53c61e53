//! The identifiers and units of queues.
//!
//! Invariant: a value of a validated type ([`OrderingKey`], [`MessageId`], [`MessagePriority`]) is
//! within its bounds wherever it is found.

use std::{fmt, sync::Arc};

pub use crate::types::name::Name as QueueName;

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, fields, put_text, within},
    types::{
        number::number,
        ring::{Kind, hash},
    },
};

/// Longest ordering key in bytes: it is stored with each message that has one.
pub const MAX_KEY_BYTES: usize = 256;
/// Longest message id in bytes: each is kept in memory for as long as its window lasts.
pub const MAX_MESSAGE_ID_BYTES: usize = 256;
/// The highest priority; the lowest, and the default, is 0.
pub const MAX_PRIORITY: u8 = 9;

number! {
    /// A queue, for as long as it exists. Given by the meta shard; never 0, never given again.
    QueueId(u64)
}
number! {
    /// A partition of a queue: 0 and up.
    PartitionNumber(u32)
}
number! {
    /// A message's place in its partition: given when it is published, in ascending order, never
    /// twice.
    Sequence(u64)
}
number! {
    /// How a consumer calls itself: random, so that two do not meet by chance.
    ConsumerId(u64)
}
number! {
    /// A consumer's time with a partition, from its first attach until it is forgotten. Never given
    /// twice in a partition, so receipts of an earlier one are worth nothing.
    ConsumerEpoch(u64)
}
number! {
    /// The number of a delivery to a consumer, dense from 1. A lease has one for as long as it lasts.
    DeliveryNumber(u64)
}
number! {
    /// The number of an offer of a consumer: ascending, so that one that comes twice counts once.
    OfferNumber(u64)
}
number! {
    /// How a producer calls itself: random, so that two do not meet by chance.
    ProducerId(u64)
}
number! {
    /// A producer's time with a partition, from its opening until it is forgotten. Never given twice.
    ProducerEpoch(u64)
}
number! {
    /// The number that a producer gives to a message, once.
    ProducerSequence(u64)
}
number! {
    /// The number of a message's move out of a partition, ascending, never given twice.
    MoveNumber(u64)
}

/// A partition of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId {
    /// The queue.
    pub queue: QueueId,
    /// Its number in the queue.
    pub number: PartitionNumber,
}

fields!(PartitionId { queue, number });

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.queue, self.number)
    }
}

/// Why something is no [`OrderingKey`], [`MessageId`] or [`MessagePriority`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadId {
    /// The length of an ordering key is out of its bounds.
    #[error("an ordering key of {len} bytes: give it 1 to {MAX_KEY_BYTES}, or leave it out")]
    Key {
        /// Its length in bytes.
        len: usize,
    },
    /// The length of a message id is out of its bounds.
    #[error("a message id of {len} bytes: give it 1 to {MAX_MESSAGE_ID_BYTES}, or leave it out")]
    MessageId {
        /// Its length in bytes.
        len: usize,
    },
    /// A priority is out of its bounds.
    #[error("priority {priority}: it is 0 to {MAX_PRIORITY}")]
    Priority {
        /// What was given.
        priority: u64,
    },
}

/// What tells the keys of a partition apart. Two keys with one hash would only wait for each other: each keeps its order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct KeyHash(pub(crate) u64);

impl KeyHash {
    /// See [`OrderingKey::unknown`]. A key that really has this hash only takes the detour through a tail.
    pub(crate) const UNKNOWN: Self = Self(0);
}

impl Encode for KeyHash {
    fn encode_into(&self, out: &mut dyn Sink) {
        out.extend_from_slice(&self.0.to_le_bytes());
    }
}

impl Decode for KeyHash {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.array().map(u64::from_le_bytes).map(Self)
    }
}

/// Messages of one key are delivered in order, one at a time: 1 to [`MAX_KEY_BYTES`] bytes. Cheap to
/// clone.
///
/// Nodes put the text into a message's body, and give the machine a [hashed](Self::hashed) key. What earlier releases
/// stored has its text here.
///
/// Keys are ordered by their hash, so that a round over them favours no part of the alphabet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OrderingKey {
    hash: KeyHash,
    /// Empty if it is hashed. An `Option` would make every row larger.
    text: Arc<str>,
}

impl OrderingKey {
    /// Checks the bounds.
    ///
    /// # Errors
    /// If the text is empty or over [`MAX_KEY_BYTES`].
    pub fn new(text: &str) -> Result<Self, BadId> {
        match text.len() {
            1..=MAX_KEY_BYTES => Ok(Self {
                hash: KeyHash(hash(Kind::OrderingKey, &[text.as_bytes()])),
                text: text.into(),
            }),
            len => Err(BadId::Key { len }),
        }
    }

    pub(crate) fn of_hash(hash: KeyHash) -> Self {
        let text = Arc::default();
        Self { hash, text }
    }

    /// Stands for a key that only its message's body has. It is [hashed](Self::is_hashed).
    #[must_use]
    pub fn unknown() -> Self {
        Self::of_hash(KeyHash::UNKNOWN)
    }

    /// The same key without its text, for a message whose body has that.
    #[must_use]
    pub fn hashed(&self) -> Self {
        Self::of_hash(self.hash)
    }

    /// True if it lacks its text.
    #[must_use]
    pub fn is_hashed(&self) -> bool {
        self.text.is_empty()
    }

    /// The text; empty if it is hashed.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Also where it is on the ring of partitions.
    pub(crate) const fn hash(&self) -> KeyHash {
        self.hash
    }
}

/// Its text. An empty one, which no key has, is followed by the hash.
impl Encode for OrderingKey {
    fn encode_into(&self, out: &mut dyn Sink) {
        put_text(out, &self.text);
        if self.is_hashed() {
            self.hash.encode_into(out);
        }
    }
}

impl Decode for OrderingKey {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let text = input.text()?;
        if text.is_empty() {
            return KeyHash::decode_from(input).map(Self::of_hash);
        }
        let len = text.len() as u64;
        check_bounds("ordering key's length", len, 1, MAX_KEY_BYTES as u64)?;
        let Self { hash, text } = Self::new(text).map_err(|_| DecodeError::Inconsistent {
            what: "an ordering key",
        })?;
        let text = input.intern_text(text);
        Ok(Self { hash, text })
    }
}

/// A message's own id, whoever publishes it: 1 to [`MAX_MESSAGE_ID_BYTES`] bytes. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(Arc<str>);

impl MessageId {
    /// Checks the bounds.
    ///
    /// # Errors
    /// If the text is empty or over [`MAX_MESSAGE_ID_BYTES`].
    pub fn new(text: &str) -> Result<Self, BadId> {
        match text.len() {
            1..=MAX_MESSAGE_ID_BYTES => Ok(Self(text.into())),
            len => Err(BadId::MessageId { len }),
        }
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Encode for MessageId {
    fn encode_into(&self, out: &mut dyn Sink) {
        put_text(out, &self.0);
    }
}

impl Decode for MessageId {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let text = input.text()?;
        let len = text.len() as u64;
        check_bounds("message id's length", len, 1, MAX_MESSAGE_ID_BYTES as u64)?;
        Self::new(text).map_err(|_| DecodeError::Inconsistent {
            what: "a message id",
        })
    }
}

/// Which of the waiting messages goes first: the highest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessagePriority(u8);

impl MessagePriority {
    /// Checks the bound.
    ///
    /// # Errors
    /// If it is over [`MAX_PRIORITY`].
    pub const fn new(priority: u8) -> Result<Self, BadId> {
        if priority <= MAX_PRIORITY {
            Ok(Self(priority))
        } else {
            Err(BadId::Priority {
                priority: priority as u64,
            })
        }
    }

    /// The number.
    #[must_use]
    pub const fn get(self) -> u8 {
        self.0
    }

    /// Where it stands among the priorities: 0 goes first.
    #[must_use]
    pub(crate) const fn rank(self) -> Rank {
        Rank(MAX_PRIORITY.saturating_sub(self.0))
    }
}

fields!(MessagePriority(priority: within("priority", 0..=MAX_PRIORITY)));

/// A priority's place: 0 goes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Rank(pub(crate) u8);

impl Rank {
    /// That of the lowest priority.
    pub(crate) const LAST: Self = Self(MAX_PRIORITY);
}

fields!(Rank(rank: within("rank of a priority", 0..=MAX_PRIORITY)));
