//! Key-value pairs that are kept with a queue's definition.
//!
//! Invariant: they are within their bounds wherever they are found. No command reads them.

use std::{collections::BTreeMap, fmt};

use super::definition::{MAX_MAX_DELIVERIES, UNLIMITED_DELIVERIES};
use crate::codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, put_count, put_text};

/// Most labels of a queue: the 50 tags that Amazon SQS allows, and the attributes that are kept beside them.
pub const MAX_LABELS: usize = 80;
/// Most bytes of a queue's labels, keys and values together: the 8 KiB of tags that Amazon SQS allows, with a margin.
pub const MAX_LABEL_BYTES: usize = 10 << 10;

/// See the module. Ascending by key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels(Vec<(String, String)>);

/// Labels that are beyond their bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be at most {MAX_LABELS} labels, with at most {MAX_LABEL_BYTES} bytes together")]
pub struct TooManyLabels;

/// What a queue keeps of a dead-letter queue that was deleted, in order to use the next one of that name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DetachedDeadLetter<'a> {
    /// Its name.
    pub queue: &'a str,
    /// The limit that applies again then.
    pub max_deliveries: u32,
}

impl<'a> DetachedDeadLetter<'a> {
    /// The label that holds it, as `MAX_DELIVERIES NAME`.
    pub const LABEL: &'static str = "sqs.DetachedDeadLetterQueue";

    /// None if a client has written something else into the label.
    #[must_use]
    pub fn parse(label: &'a str) -> Option<Self> {
        let (count, queue) = label.split_once(' ')?;
        let max_deliveries = count.parse().ok()?;
        matches!(
            max_deliveries,
            1..=MAX_MAX_DELIVERIES | UNLIMITED_DELIVERIES
        )
        .then_some(Self {
            queue,
            max_deliveries,
        })
    }
}

impl fmt::Display for DetachedDeadLetter<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.max_deliveries, self.queue)
    }
}

impl Labels {
    /// Labels from pairs. Of two with the same key, the later one counts.
    ///
    /// # Errors
    /// If they are too many or too long.
    pub fn new(pairs: impl IntoIterator<Item = (String, String)>) -> Result<Self, TooManyLabels> {
        let sorted: BTreeMap<_, _> = pairs.into_iter().collect();
        let labels = Self(sorted.into_iter().collect());
        let fits = labels.0.len() <= MAX_LABELS && labels.bytes() <= MAX_LABEL_BYTES;
        fits.then_some(labels).ok_or(TooManyLabels)
    }

    /// True if there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.iter().find(|pair| pair.0 == key).map(|pair| pair.1)
    }

    /// Removes a key.
    pub fn remove(&mut self, key: &str) {
        self.0.retain(|pair| pair.0 != key);
    }

    /// See [`DetachedDeadLetter`].
    #[must_use]
    pub fn detached_dead_letter(&self) -> Option<DetachedDeadLetter<'_>> {
        DetachedDeadLetter::parse(self.get(DetachedDeadLetter::LABEL)?)
    }

    /// Keys and values, ascending by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (&**key, &**value))
    }

    /// Bytes of all keys and values.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.iter()
            .map(|(key, value)| key.len() + value.len())
            .sum()
    }
}

impl Encode for Labels {
    fn encode_into(&self, out: &mut dyn Sink) {
        put_count(out, self.0.len());
        for (key, value) in self.iter() {
            put_text(out, key);
            put_text(out, value);
        }
    }
}

impl Decode for Labels {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let count = input.count()?;
        check_bounds("number of labels", count as u64, 0, MAX_LABELS as u64)?;
        let mut labels = Self::default();
        for _ in 0..count {
            let (key, value) = (input.text()?.to_owned(), input.text()?.to_owned());
            if labels.0.last().is_some_and(|(last, _)| *last >= key) {
                return Err(DecodeError::NotAscending);
            }
            labels.0.push((key, value));
        }
        let bytes = labels.bytes() as u64;
        check_bounds("bytes of labels", bytes, 0, MAX_LABEL_BYTES as u64)?;
        Ok(labels)
    }
}
