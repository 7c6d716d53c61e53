//! A key on its way from Redis, and why it may not arrive.
//!
//! Invariant: a batch weighs at most [`BATCH_WEIGHT`], unless it is one item.

use std::time::{Duration, Instant};

use bytes::Bytes;
use lockstep_client::{CollectionKind, Element, ImportedKey, ImportedValue, StreamItem};

use crate::exit::Failure;

/// What is read or written at once, so that neither server keeps its other clients waiting. Weights are bytes, plus a
/// constant for each element and key.
pub(super) const BATCH_WEIGHT: usize = 1 << 20;
/// Keeps a batch below the 10,000 elements of a request.
pub(super) const ELEMENT_WEIGHT: usize = 256;
/// Keeps a batch below the 1,000 keys of a request.
pub(super) const KEY_WEIGHT: usize = 1_100;

#[derive(Debug)]
pub(super) enum KeyError {
    /// It was deleted, or has expired.
    Vanished,
    /// Another attempt may succeed.
    Changed,
    /// For this reason.
    NotCopied(String),
    /// The import cannot go on.
    Fatal(Failure),
}

impl From<Failure> for KeyError {
    fn from(failure: Failure) -> Self {
        Self::Fatal(failure)
    }
}

impl KeyError {
    pub(super) fn not_copied(reason: &str) -> Self {
        Self::NotCopied(reason.to_owned())
    }
}

/// What `TYPE` says.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyKind {
    String,
    Collection(CollectionKind),
    Stream,
}

/// What is known of a key before it is read.
pub(super) struct KeyInfo {
    pub(super) name: Bytes,
    pub(super) kind: KeyKind,
    pub(super) elements: usize,
    /// An estimate.
    pub(super) bytes: usize,
}

impl KeyInfo {
    pub(super) fn weight(&self) -> usize {
        let elements = self.elements.saturating_mul(ELEMENT_WEIGHT);
        elements
            .saturating_add(self.bytes)
            .saturating_add(KEY_WEIGHT)
    }

    /// How many elements to read at a time. Less than a batch, because a scan returns a few more than it is asked for.
    pub(super) fn page_size(&self) -> usize {
        (self.elements / self.weight().div_ceil(BATCH_WEIGHT * 9 / 10)).max(1)
    }
}

/// A TTL that keeps running while its key is copied. The wall clocks of the machines play no part.
#[derive(Clone, Copy)]
pub(super) struct Ttl {
    pub(super) read_at: Instant,
    pub(super) then: Option<Duration>,
}

impl Ttl {
    pub(super) fn left(self) -> Option<Duration> {
        self.then
            .map(|it| it.saturating_sub(self.read_at.elapsed()))
    }
}

/// What a key holds, or a piece of that.
#[derive(Clone)]
pub(super) enum Value {
    String(Bytes),
    Collection(CollectionKind, Vec<Element>),
    Stream(Vec<StreamItem>),
}

impl Value {
    /// Replaces a key with nothing, or adds nothing to it.
    pub(super) const fn empty() -> Self {
        Self::Collection(CollectionKind::Set, Vec::new())
    }

    pub(super) fn into_key(self, name: Bytes, ttl: Option<Duration>) -> ImportedKey {
        match self {
            Self::String(value) => ImportedKey::new(name, ImportedValue::String(value), ttl),
            Self::Collection(kind, elements) => {
                ImportedKey::new(name, ImportedValue::Collection(kind, elements), ttl)
            }
            Self::Stream(items) => ImportedKey::stream(name, items, ttl),
        }
    }

    /// Pieces that each fit into a batch. A string stays whole.
    pub(super) fn into_pieces(self) -> Vec<Self> {
        match self {
            Self::String(value) => vec![Self::String(value)],
            Self::Collection(kind, elements) => {
                let pieces = batches(elements, element_weight).into_iter();
                pieces.map(|piece| Self::Collection(kind, piece)).collect()
            }
            Self::Stream(items) => {
                let pieces = batches(items, item_weight).into_iter();
                pieces.map(Self::Stream).collect()
            }
        }
    }
}

/// A key that was read.
pub(super) struct Content {
    pub(super) name: Bytes,
    pub(super) value: Value,
    pub(super) ttl: Ttl,
    pub(super) field_ttls: FieldTtls,
}

/// The fields of a hash that have a TTL.
pub(super) type FieldTtls = Vec<(Bytes, Ttl)>;

impl Content {
    pub(super) fn weight(&self) -> usize {
        let value = match &self.value {
            Value::String(value) => value.len(),
            Value::Collection(_, elements) => elements.iter().map(element_weight).sum(),
            Value::Stream(items) => items.iter().map(item_weight).sum(),
        };
        KEY_WEIGHT + self.name.len() + value
    }
}

fn item_weight(item: &StreamItem) -> usize {
    ELEMENT_WEIGHT + item.data_bytes()
}

fn element_weight(element: &Element) -> usize {
    ELEMENT_WEIGHT + element.field.len() + element.value.len()
}

pub(super) fn batches<T>(items: Vec<T>, weight: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut batches, mut sum) = (Vec::<Vec<T>>::new(), 0_usize);
    for item in items {
        let own = weight(&item);
        sum = sum.saturating_add(own);
        match batches.last_mut() {
            Some(batch) if sum <= BATCH_WEIGHT => batch.push(item),
            Some(_) | None => {
                sum = own;
                batches.push(vec![item]);
            }
        }
    }
    batches
}
