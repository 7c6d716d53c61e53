//! A row as it lies in memory: name, numbers and small value in one allocation.
//!
//! ```text
//! name's length u8 | name | flags u8 | version | [entry] | [ordinal, length] | [expiry] | [inline value]
//! ```
//!
//! Numbers are varints. The layout never leaves the process, so it is no format. Most keys without a value have a
//! [`Tombstone`] instead.
//!
//! Invariant: the bytes never change, so a snapshot shares them with the live state.

mod tombstone;

use std::{borrow::Cow, sync::Arc};

pub(super) use self::tombstone::Tombstone;
use super::row::{Remembered, Row, Stored};
use crate::{
    cache::{
        collection::Collection,
        id::{CacheKey, GrantNumber, Kind, NamespaceId, Term, Version},
    },
    collections::cow_tree::Keyed,
    types::{
        body::BodyRef,
        id::{LogIndex, ShardTime},
    },
};

/// A longer name is not copied into its row, but shared with the indexes of deadlines and of eviction.
const MAX_PACKED_NAME_BYTES: usize = 128;

/// In place of the length of a tombstone's longer name, which follows as a varint.
const LONG_NAME: u8 = u8::MAX;

const HAS_VALUE: u8 = 1;
const HAS_BODY: u8 = 2;
const IS_LEGACY_HASH: u8 = 4;
const EXPIRES: u8 = 8;
const IS_INLINE: u8 = 16;
const IS_TOMBSTONE: u8 = 32;

#[derive(Clone, Debug)]
pub(super) struct PackedRow {
    bytes: Arc<[u8]>,
    extras: Option<Arc<Extras>>,
}

/// What a plain string has none of.
#[derive(Clone, Debug, Default)]
struct Extras {
    long_key: Option<CacheKey>,
    collection: Option<Collection>,
    remembered: Option<Box<Remembered>>,
}

/// What a key holds, borrowed from the [`super::Memory`]. The value may have expired.
#[derive(Clone, Copy, Debug)]
pub struct RowRef<'a> {
    /// The key's name.
    pub name: &'a [u8],
    /// Its version, whether it has a value or not.
    pub version: Version,
    /// When the value expires.
    pub expires: Option<ShardTime>,
    /// Where the value is in the log; none if there is none, or it is a collection.
    pub body: Option<BodyRef>,
    /// The body's bytes, if this replica has them in memory. Only for [`Kind::Bytes`].
    pub inline: Option<&'a [u8]>,
    /// [`Kind::Bytes`] without a value.
    pub kind: Kind,
    /// The entry that last changed the value, if there is one.
    pub(super) written_at: Option<LogIndex>,
    extras: Option<&'a Extras>,
    /// The bytes of its row, if that is a [`Tombstone`].
    tombstone: Option<&'a Arc<[u8]>>,
}

impl Keyed for PackedRow {
    #[inline]
    fn key(&self) -> &[u8] {
        self.split().0
    }
}

impl PackedRow {
    /// `buffer` is scratch space.
    pub(super) fn new(
        key: &CacheKey,
        row: Row,
        inline: Option<&[u8]>,
        buffer: &mut Vec<u8>,
    ) -> Self {
        if let Some(Tombstone(bytes)) = Tombstone::new(key, &row, buffer) {
            let extras = None;
            return Self { bytes, extras };
        }
        let is_long = key.name().len() > MAX_PACKED_NAME_BYTES;
        let name = if is_long { &[] } else { key.name() };
        let value = match row.value {
            Some(Stored::Bytes(_)) => HAS_VALUE | HAS_BODY,
            Some(Stored::LegacyHash(_)) => HAS_VALUE | HAS_BODY | IS_LEGACY_HASH,
            Some(Stored::Collection(..)) => HAS_VALUE,
            None => 0,
        };
        buffer.clear();
        buffer.push(name.len() as u8);
        buffer.extend_from_slice(name);
        buffer.push(value | row.expires.map_or(0, |_| EXPIRES) | inline.map_or(0, |_| IS_INLINE));
        put_version(buffer, row.version);
        if let Some(value) = &row.value {
            put_number(buffer, value.written_at().0);
        }
        if let Some(body) = row.body() {
            put_number(buffer, body.ordinal.into());
            put_number(buffer, body.length.into());
        }
        if let Some(expires) = row.expires {
            put_number(buffer, expires.0);
        }
        buffer.extend_from_slice(inline.unwrap_or_default());
        let extras = Extras {
            long_key: is_long.then(|| key.clone()),
            collection: row.value.and_then(Stored::into_collection),
            remembered: row.remembered,
        };
        let has_extras = is_long || extras.collection.is_some() || extras.remembered.is_some();
        Self {
            bytes: buffer.as_slice().into(),
            extras: has_extras.then(|| Arc::new(extras)),
        }
    }

    /// The name, and the bytes after it.
    #[inline]
    fn split(&self) -> (&[u8], &[u8]) {
        let (name, rest) = split_name(&self.bytes);
        if name.is_empty()
            && let Some(key) = self.extras.as_ref().and_then(|it| it.long_key.as_ref())
        {
            return (key.name(), rest);
        }
        (name, rest)
    }

    #[inline]
    pub(super) fn tombstone(&self) -> Option<Tombstone> {
        let (_, rest) = split_name(&self.bytes);
        (rest.first() == Some(&IS_TOMBSTONE)).then(|| Tombstone(Arc::clone(&self.bytes)))
    }

    #[inline]
    pub(super) fn read(&self) -> RowRef<'_> {
        let (name, mut rest) = self.split();
        let flags = rest.split_off_first().copied().unwrap_or(0);
        let has = |flag: u8| flags & flag != 0;
        let version = take_version(&mut rest);
        let written_at = has(HAS_VALUE).then(|| LogIndex(take_number(&mut rest)));
        let body = written_at.filter(|_| has(HAS_BODY)).map(|index| BodyRef {
            index,
            ordinal: take_number(&mut rest) as u32,
            length: take_number(&mut rest) as u32,
        });
        let expires = has(EXPIRES).then(|| ShardTime(take_number(&mut rest)));
        let extras = self.extras.as_deref();
        let kind = match body {
            Some(_) if has(IS_LEGACY_HASH) => Some(Kind::Hash),
            Some(_) => None,
            None => extras.and_then(|it| it.collection.as_ref().map(Collection::kind)),
        };
        RowRef {
            name,
            version,
            expires,
            body,
            inline: has(IS_INLINE).then_some(rest),
            kind: kind.unwrap_or(Kind::Bytes),
            written_at,
            extras,
            tombstone: has(IS_TOMBSTONE).then_some(&self.bytes),
        }
    }

    /// Moves the row out, so that its collection and answers are changed without a copy. Also gives its inline value, and
    /// its key if that is shared. Drop `self` afterwards.
    pub(super) fn take(&mut self) -> (Row, Option<&[u8]>, Option<CacheKey>) {
        let extras = self.extras.take().map(Arc::unwrap_or_clone);
        let (extras, packed) = (extras.unwrap_or_default(), self.read());
        let value = match extras.collection.zip(packed.written_at) {
            Some((collection, index)) => Some(Stored::Collection(collection, index)),
            None => packed.body.map(|body| Stored::in_log(body, packed.kind)),
        };
        let row = Row {
            version: packed.version,
            value,
            expires: packed.expires,
            remembered: match packed.tombstone() {
                Some(tombstone) => Some(Box::new(tombstone.remembered())),
                None => extras.remembered,
            },
        };
        (row, packed.inline, extras.long_key)
    }

    /// Loads rows into the CPU's cache all at once. A scan would otherwise wait for each in turn.
    pub(super) fn prefetch(rows: &[Self]) {
        let bytes = rows.iter().filter_map(|row| row.bytes.first());
        std::hint::black_box(bytes.fold(0_u8, |all, byte| all ^ byte));
    }
}

impl<'a> RowRef<'a> {
    /// True if it has a value of any kind.
    #[must_use]
    pub const fn has_value(&self) -> bool {
        self.written_at.is_some()
    }

    /// Its value, if that is a collection.
    #[must_use]
    pub fn collection(&self) -> Option<&'a Collection> {
        self.extras?.collection.as_ref()
    }

    /// Its key, given the namespace that it was found in.
    #[must_use]
    pub fn key(&self, namespace: NamespaceId) -> CacheKey {
        let shared = self.extras.and_then(|it| it.long_key.clone());
        shared.unwrap_or_else(|| CacheKey::from_prefix(namespace, self.name))
    }

    pub(super) fn tombstone(&self) -> Option<Tombstone> {
        self.tombstone.map(|bytes| Tombstone(Arc::clone(bytes)))
    }

    pub(super) fn remembered(&self) -> Option<Cow<'a, Remembered>> {
        match self.tombstone() {
            Some(tombstone) => Some(Cow::Owned(tombstone.remembered())),
            None => self.extras?.remembered.as_deref().map(Cow::Borrowed),
        }
    }
}

/// The name that a row's bytes begin with, and the bytes after it.
#[inline]
fn split_name(mut bytes: &[u8]) -> (&[u8], &[u8]) {
    let len = match bytes.split_off_first().copied().unwrap_or(0) {
        LONG_NAME => take_number(&mut bytes) as usize,
        len => len.into(),
    };
    bytes.split_at_checked(len).unwrap_or_default()
}

#[inline]
fn put_version(out: &mut Vec<u8>, version: Version) {
    put_number(out, version.term.0);
    put_number(out, version.grant.0);
    put_number(out, version.sequence);
}

#[inline]
fn take_version(input: &mut &[u8]) -> Version {
    Version {
        term: Term(take_number(input)),
        grant: GrantNumber(take_number(input)),
        sequence: take_number(input),
    }
}

#[inline]
fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Unlike the codec's, it checks nothing and cannot fail: only [`put_number`] writes its input.
#[inline]
fn take_number(input: &mut &[u8]) -> u64 {
    let (mut number, mut shift) = (0, 0);
    while let Some(byte) = input.split_off_first() {
        number |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            break;
        }
        shift += 7;
    }
    number
}
