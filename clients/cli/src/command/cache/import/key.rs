//! A key on its way from Redis, and why it may not arrive.
//!
//! Invariant: a batch weighs at most [`BATCH_WEIGHT`], unless it is one item.

use std::time::{Duration, Instant};

use bytes::Bytes;
use lockstep_client::{CollectionKind, Element, ImportedValue};

use crate::exit::Failure;

/// What is read or written at once, so that neither server keeps its other clients waiting. Weights are bytes, plus a
/// constant for each element and key.
pub(super) const BATCH_WEIGHT: usize = 1 << 20;
/// Keeps a batch below the 10,000 elements of a request.
pub(super) const ELEMENT_WEIGHT: usize = 256;
/// Keeps a batch below the 1,000 keys of a request.
const KEY_WEIGHT: usize = 1_100;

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

/// What is known of a key before it is read.
pub(super) struct KeyInfo {
    pub(super) name: Bytes,
    /// None for a string.
    pub(super) kind: Option<CollectionKind>,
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

/// A key that was read.
pub(super) struct Content {
    pub(super) name: Bytes,
    pub(super) value: ImportedValue,
    pub(super) ttl: Ttl,
}

impl Content {
    pub(super) fn weight(&self) -> usize {
        let value = match &self.value {
            ImportedValue::String(value) => value.len(),
            ImportedValue::Collection(_, elements) => elements.iter().map(element_weight).sum(),
        };
        KEY_WEIGHT + self.name.len() + value
    }
}

pub(super) fn element_weight(element: &Element) -> usize {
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
