//! The row of a key without a value. It needs no more memory than the row that it replaces, and its index shares it.
//!
//! ```text
//! name | flags | version | due time | namespace | [client, serial, [the answer's version]]
//! ```
//!
//! Invariant: tombstones are ordered as their `(time, Due::Answers(key))` would be.

use std::{cmp::Ordering, sync::Arc};

use super::{
    IS_TOMBSTONE, LONG_NAME, MAX_PACKED_NAME_BYTES, put_number, put_version, split_name,
    take_number, take_version,
};
use crate::{
    cache::{
        content::{Answers, KeptAnswer, Told},
        id::{CacheKey, ClientId, NamespaceId, Version},
        store::row::{KeptAnswers, Row},
    },
    types::id::{Serial, ShardTime},
};

/// See the module.
#[derive(Clone, Debug)]
pub(in crate::cache::store) struct Tombstone(pub(super) Arc<[u8]>);

impl Row {
    /// What it remembers, if it has no value and that fits into a [`Tombstone`]: at most the answer of one write.
    pub(in crate::cache::store) fn as_tombstone(&self) -> Option<&KeptAnswers> {
        let remembered = self.remembered.as_deref()?;
        let fits = matches!(
            remembered.answers.complete()?,
            [] | [KeptAnswer {
                told: Told::Written,
                ..
            }]
        );
        (fits && self.value.is_none() && self.expires.is_none()).then_some(remembered)
    }
}

impl Tombstone {
    /// None unless the row is one. `buffer` is scratch space.
    pub(super) fn new(key: &CacheKey, row: &Row, buffer: &mut Vec<u8>) -> Option<Self> {
        let (remembered, name) = (row.as_tombstone()?, key.name());
        buffer.clear();
        if name.len() > MAX_PACKED_NAME_BYTES {
            buffer.push(LONG_NAME);
            put_number(buffer, name.len() as u64);
        } else {
            buffer.push(name.len() as u8);
        }
        buffer.extend_from_slice(name);
        buffer.push(IS_TOMBSTONE);
        put_version(buffer, row.version);
        put_number(buffer, remembered.until.0);
        put_number(buffer, key.namespace().0);
        if let Some(answer) = remembered.answers.kept().first() {
            put_number(buffer, answer.client.0);
            put_number(buffer, answer.serial.0);
            if answer.version != row.version {
                put_version(buffer, answer.version);
            }
        }
        Some(Self(buffer.as_slice().into()))
    }

    /// Its place in the order, its version, and the bytes of its answer.
    fn read(&self) -> ((ShardTime, NamespaceId, &[u8]), Version, &[u8]) {
        let (name, rest) = split_name(&self.0);
        let mut rest = rest.get(1..).unwrap_or_default();
        let version = take_version(&mut rest);
        let until = ShardTime(take_number(&mut rest));
        let namespace = NamespaceId(take_number(&mut rest));
        ((until, namespace, name), version, rest)
    }

    pub(in crate::cache::store) fn name(&self) -> &[u8] {
        split_name(&self.0).0
    }

    pub(in crate::cache::store) fn key(&self) -> CacheKey {
        let ((_, namespace, name), ..) = self.read();
        CacheKey::from_prefix(namespace, name)
    }

    pub(in crate::cache::store) fn version(&self) -> Version {
        self.read().1
    }

    /// When it is due.
    pub(in crate::cache::store) fn until(&self) -> ShardTime {
        self.read().0.0
    }

    pub(in crate::cache::store) fn has_answer(&self) -> bool {
        !self.read().2.is_empty()
    }

    pub(super) fn remembered(&self) -> KeptAnswers {
        let ((until, ..), version, mut rest) = self.read();
        let answer = (!rest.is_empty()).then(|| KeptAnswer {
            client: ClientId(take_number(&mut rest)),
            serial: Serial(take_number(&mut rest)),
            version: match rest.is_empty() {
                true => version,
                false => take_version(&mut rest),
            },
            told: Told::Written,
        });
        let answers = answer.map_or_else(Answers::default, Answers::of_one);
        KeptAnswers { answers, until }
    }
}

impl Ord for Tombstone {
    fn cmp(&self, other: &Self) -> Ordering {
        self.read().0.cmp(&other.read().0)
    }
}

impl PartialOrd for Tombstone {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Tombstone {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Tombstone {}
