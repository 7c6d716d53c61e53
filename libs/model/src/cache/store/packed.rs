//! A row as it lies in memory: name, numbers, and a small value or collection in one allocation.
//!
//! ```text
//! name's length u8 | name | flags u8 | [answer] | version | [entry] | [ordinal, length] | [expiry] | [value or collection]
//! answer: its length u8 | due time | client | serial
//! ```
//!
//! Numbers are varints. The layout never leaves the process, so it is no format. Most keys without a value have a
//! [`Tombstone`] instead.
//!
//! Invariant: the bytes never change, so a snapshot shares them with the live state.

mod tombstone;

use std::{borrow::Cow, sync::Arc};

pub(super) use self::tombstone::Tombstone;
use super::row::{KeptAnswers, Row, Stored};
use crate::{
    cache::{
        collection::Collection,
        content::{Answers, KeptAnswer, Told},
        id::{CacheKey, ClientId, GrantNumber, Kind, NamespaceId, Term, Version},
        patches::Patches,
    },
    collections::{
        allocation::shared,
        cow_tree::{Keyed, NO_PRIORITY},
    },
    types::{
        body::BodyRef,
        id::{LogIndex, Serial, ShardTime},
    },
};

/// A longer name is not copied into its row, but shared with the indexes of answers and of eviction.
pub(super) const MAX_PACKED_NAME_BYTES: usize = 128;

/// Memory of a row with parts that do not fit into its bytes, without these and the bytes.
pub(super) const EXTENDED_BYTES: u64 = shared(size_of::<Extended>());

type SharedName = Arc<[u8]>;

/// In place of the length of a tombstone's longer name, which follows as a varint.
const LONG_NAME: u8 = u8::MAX;

const HAS_VALUE: u8 = 1;
const HAS_BODY: u8 = 2;
const IS_FLAT_HASH: u8 = 4;
const EXPIRES: u8 = 8;
const IS_INLINE: u8 = 16;
const IS_TOMBSTONE: u8 = 32;
const HAS_ANSWER: u8 = 64;

#[derive(Clone, Debug)]
pub(super) struct PackedRow {
    form: Form,
    /// Its priority in the tree: a copy of when its value expires, so that the search for expired rows reads no others.
    deadline: u64,
}

#[derive(Clone, Debug)]
enum Form {
    /// The bytes hold everything.
    Plain(Arc<[u8]>),
    Extended(Arc<Extended>),
}

/// A row with parts that do not fit into its bytes.
#[derive(Clone, Debug)]
struct Extended {
    bytes: Box<[u8]>,
    long_name: Option<Arc<[u8]>>,
    /// In a row with a body, the list of its [`Patches`].
    collection: Option<Collection>,
    remembered: Option<Box<KeptAnswers>>,
}

/// What a key holds, borrowed from the [`super::CacheStore`]. The value may have expired.
#[derive(Clone, Copy, Debug)]
pub struct RowRef<'a> {
    /// The key's name.
    pub name: &'a [u8],
    /// Its version, whether it has a value or not.
    pub version: Version,
    /// When the value expires.
    pub expires: Option<ShardTime>,
    /// Where the value is in the log, without its [`Self::patches`]; none if there is none, or it is a collection.
    pub body: Option<BodyRef>,
    /// The body's bytes, if this replica has them in memory. Only for [`Kind::Bytes`].
    pub inline: Option<&'a [u8]>,
    /// [`Kind::Bytes`] without a value.
    pub kind: Kind,
    /// The entry that last changed the value, if there is one.
    pub(super) written_at: Option<LogIndex>,
    flags: u8,
    packed: &'a PackedRow,
}

impl Keyed for PackedRow {
    #[inline]
    fn key(&self) -> &[u8] {
        self.split().0
    }

    #[inline]
    fn priority(&self) -> u64 {
        self.deadline
    }
}

impl KeptAnswers {
    /// The answer that fits into the bytes of a row with this version: the only one, and that of the write which made it.
    pub(super) fn packed_answer(&self, version: Version) -> Option<&KeptAnswer> {
        let [answer] = self.answers.complete()? else {
            return None;
        };
        (answer.told == Told::Written && answer.version == version).then_some(answer)
    }
}

impl PackedRow {
    /// `buffer` is scratch space.
    pub(super) fn new(
        key: &CacheKey,
        mut row: Row,
        inline: Option<&[u8]>,
        buffer: &mut Vec<u8>,
    ) -> Self {
        let deadline = row
            .expires
            .map_or(NO_PRIORITY, |at| at.0.min(NO_PRIORITY - 1));
        if let Some(Tombstone(bytes)) = Tombstone::new(key, &row, buffer) {
            let form = Form::Plain(bytes);
            return Self { form, deadline };
        }
        let is_long = key.name().len() > MAX_PACKED_NAME_BYTES;
        let name = if is_long { &[] } else { key.name() };
        put_row(buffer, name, &row, inline);
        let version = row.version;
        row.remembered
            .take_if(|it| it.packed_answer(version).is_some());
        let (collection, is_patched) = match row.value {
            Some(Stored::Patched(_, Patches(list))) => (Some(list), true),
            Some(Stored::Collection(collection, _)) => (Some(collection), false),
            Some(Stored::Bytes(_) | Stored::FlatHash(_)) | None => (None, false),
        };
        let collection = collection.map(Collection::compact);
        // None if the collection is a tree.
        let tail = collection
            .as_ref()
            .map_or(Some(&[][..]), Collection::packed_bytes);
        let is_plain = !is_long && !is_patched && row.remembered.is_none();
        let form = if let Some(tail) = tail.filter(|_| is_plain) {
            buffer.extend_from_slice(tail);
            Form::Plain(buffer.as_slice().into())
        } else {
            Form::Extended(Arc::new(Extended {
                bytes: buffer.as_slice().into(),
                long_name: is_long.then(|| Arc::clone(&key.name)),
                collection,
                remembered: row.remembered,
            }))
        };
        Self { form, deadline }
    }

    /// The name, and the bytes after it.
    #[inline]
    fn split(&self) -> (&[u8], &[u8]) {
        match &self.form {
            Form::Plain(bytes) => split_name(bytes),
            Form::Extended(row) => {
                let (name, rest) = split_name(&row.bytes);
                (row.long_name.as_deref().unwrap_or(name), rest)
            }
        }
    }

    #[inline]
    pub(super) fn tombstone(&self) -> Option<Tombstone> {
        let Form::Plain(bytes) = &self.form else {
            return None;
        };
        let (_, rest) = split_name(bytes);
        (rest.first() == Some(&IS_TOMBSTONE)).then(|| Tombstone(Arc::clone(bytes)))
    }

    #[inline]
    pub(super) fn read(&self) -> RowRef<'_> {
        let (name, mut rest) = self.split();
        let flags = rest.split_off_first().copied().unwrap_or(0);
        let has = |flag: u8| flags & flag != 0;
        if has(HAS_ANSWER) {
            let len = rest.split_off_first().copied().unwrap_or(0);
            rest = rest.get(usize::from(len)..).unwrap_or_default();
        }
        let version = take_version(&mut rest);
        let written_at = has(HAS_VALUE).then(|| LogIndex(take_number(&mut rest)));
        let body = written_at.filter(|_| has(HAS_BODY)).map(|index| BodyRef {
            index,
            ordinal: take_number(&mut rest) as u32,
            length: take_number(&mut rest) as u32,
        });
        let expires = has(EXPIRES).then(|| ShardTime(take_number(&mut rest)));
        let kind = match &self.form {
            _ if has(IS_FLAT_HASH) => Kind::Hash,
            _ if !is_collection(flags) => Kind::Bytes,
            Form::Plain(bytes) => Collection::packed_kind(bytes),
            Form::Extended(row) => row
                .collection
                .as_ref()
                .map_or(Kind::Bytes, Collection::kind),
        };
        RowRef {
            name,
            version,
            expires,
            body,
            inline: has(IS_INLINE).then_some(rest),
            kind,
            written_at,
            flags,
            packed: self,
        }
    }

    /// Moves the row out, so that its trees and answers are changed without a copy. Also gives its inline value, and its
    /// name if that is shared. Drop `self` afterwards.
    pub(super) fn take(&mut self) -> (Row, Option<&[u8]>, Option<SharedName>) {
        let (collection, remembered, name) = match &mut self.form {
            Form::Plain(_) => (None, None, None),
            Form::Extended(row) => {
                let row = Arc::make_mut(row);
                (
                    row.collection.take(),
                    row.remembered.take(),
                    row.long_name.take(),
                )
            }
        };
        let rest = self.read();
        let value = match (rest.body, collection.or_else(|| rest.collection())) {
            (Some(body), Some(list)) => Some(Stored::Patched(body, Patches(list))),
            (Some(body), None) => Some(Stored::in_log(body, rest.kind)),
            (None, Some(collection)) => {
                rest.written_at.map(|at| Stored::Collection(collection, at))
            }
            (None, None) => None,
        };
        let row = Row {
            version: rest.version,
            value,
            expires: rest.expires,
            remembered: remembered
                .or_else(|| rest.remembered().map(|it| Box::new(it.into_owned()))),
        };
        (row, rest.inline, name)
    }

    /// Loads rows into the CPU's cache all at once. A scan would otherwise wait for each in turn.
    pub(super) fn prefetch(rows: &[Self]) {
        let bytes = rows.iter().filter_map(|row| match &row.form {
            Form::Plain(bytes) => bytes.first(),
            Form::Extended(row) => row.bytes.first(),
        });
        std::hint::black_box(bytes.fold(0_u8, |all, byte| all ^ byte));
    }
}

impl<'a> RowRef<'a> {
    /// True if it has a value of any kind.
    #[must_use]
    pub const fn has_value(&self) -> bool {
        self.written_at.is_some()
    }

    /// Its value, if that is a collection. It shares the row's memory.
    #[must_use]
    pub fn collection(&self) -> Option<Collection> {
        match &self.packed.form {
            Form::Plain(bytes) => is_collection(self.flags).then(|| Collection::from_row(bytes)),
            Form::Extended(_) if self.body.is_some() => None,
            Form::Extended(row) => row.collection.clone(),
        }
    }

    /// The parts of its string that differ from [`Self::body`], if any do.
    #[must_use]
    pub fn patches(&self) -> Option<Patches> {
        match &self.packed.form {
            Form::Extended(row) if self.body.is_some() => row.collection.clone().map(Patches),
            Form::Plain(_) | Form::Extended(_) => None,
        }
    }

    /// Its key, given the namespace that it was found in.
    #[must_use]
    pub fn key(&self, namespace: NamespaceId) -> CacheKey {
        if let Form::Extended(row) = &self.packed.form
            && let Some(name) = &row.long_name
        {
            return CacheKey::from_shared(namespace, Arc::clone(name));
        }
        CacheKey::from_prefix(namespace, self.name)
    }

    pub(super) fn tombstone(&self) -> Option<Tombstone> {
        self.packed.tombstone()
    }

    pub(super) fn remembered(&self) -> Option<Cow<'a, KeptAnswers>> {
        if self.flags & HAS_ANSWER != 0 {
            // After the flags and the answer's length.
            let mut bytes = self.packed.split().1.get(2..)?;
            let until = ShardTime(take_number(&mut bytes));
            let answers = Answers::of_one(KeptAnswer {
                client: ClientId(take_number(&mut bytes)),
                serial: Serial(take_number(&mut bytes)),
                version: self.version,
                told: Told::Written,
            });
            return Some(Cow::Owned(KeptAnswers { answers, until }));
        }
        match &self.packed.form {
            Form::Plain(_) => Some(Cow::Owned(self.tombstone()?.remembered())),
            Form::Extended(row) => row.remembered.as_deref().map(Cow::Borrowed),
        }
    }
}

const fn is_collection(flags: u8) -> bool {
    flags & (HAS_VALUE | HAS_BODY) == HAS_VALUE
}

/// Fills the buffer with the bytes of a row, except for a collection.
fn put_row(buffer: &mut Vec<u8>, name: &[u8], row: &Row, inline: Option<&[u8]>) {
    let remembered = row.remembered.as_deref();
    let answer = remembered.and_then(|it| Some((it.until, it.packed_answer(row.version)?)));
    let value = match row.value {
        Some(Stored::Bytes(_) | Stored::Patched(..)) => HAS_VALUE | HAS_BODY,
        Some(Stored::FlatHash(_)) => HAS_VALUE | HAS_BODY | IS_FLAT_HASH,
        Some(Stored::Collection(..)) => HAS_VALUE,
        None => 0,
    };
    let flags = value | row.expires.map_or(0, |_| EXPIRES) | inline.map_or(0, |_| IS_INLINE);
    buffer.clear();
    buffer.push(name.len() as u8);
    buffer.extend_from_slice(name);
    buffer.push(flags | answer.map_or(0, |_| HAS_ANSWER));
    if let Some((until, answer)) = answer {
        let start = buffer.len();
        for number in [until.0, answer.client.0, answer.serial.0] {
            put_number(buffer, number);
        }
        let len = buffer.len() - start;
        buffer.insert(start, len as u8);
    }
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

#[cfg(test)]
mod tests;
