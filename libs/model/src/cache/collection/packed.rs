//! A small collection as a run of bytes, which can be the tail of its row.
//!
//! ```text
//! anything | name, value, name, value, ... | the end of each of these, u16 | number of records u8 | kind u8
//! ```
//!
//! It is read from the end, so it needs no offset into its row. A sorted set's score takes the place of the value. The layout
//! never leaves the process, so it is no format.
//!
//! Invariant: the bytes never change. An edit makes new ones, so clones and rows can share them.

use std::{array, ops::Range, sync::Arc};

use super::{Collection, form::Form, leaf::Record};
use crate::cache::id::Kind;

/// Most records: a lookup compares their names. They fit into one leaf of a tree.
const MAX_RECORDS: usize = 32;
/// Most bytes of their names and values: every change of the key copies them.
const MAX_BYTES: usize = 1_024;
/// The number of records, and the kind.
const TRAILER_BYTES: usize = 2;
const SCORE_BYTES: usize = size_of::<u64>();

/// Where a name or a value ends.
type End = [u8; 2];

/// See the module.
#[derive(Clone)]
pub(super) struct Packed(Arc<[u8]>);

/// The sections of a [`Packed`].
#[derive(Clone, Copy, Default)]
pub(super) struct Sections<'a> {
    data: &'a [u8],
    /// Two for each record.
    ends: &'a [End],
    kind: Kind,
}

impl Packed {
    /// The records must [`fit`].
    fn of<'a>(kind: Kind, records: impl Iterator<Item = Record<'a>>) -> Self {
        let (mut bytes, mut ends) = (Vec::new(), Vec::<End>::new());
        for record in records {
            ends.extend(push(&mut bytes, kind, record));
        }
        bytes.extend_from_slice(ends.as_flattened());
        bytes.extend([(ends.len() / 2) as u8, kind as u8]);
        Self(bytes.into())
    }

    pub(super) fn empty(kind: Kind) -> Self {
        Self(Arc::from([0, kind as u8]))
    }

    #[inline]
    pub(super) fn kind(&self) -> Kind {
        Collection::packed_kind(&self.0)
    }

    #[inline]
    pub(super) fn sections(&self) -> Sections<'_> {
        let Some((rest, [len, _])) = self.0.split_last_chunk::<TRAILER_BYTES>() else {
            return Sections::default();
        };
        let (rest, ends) = split_tail(rest, 2 * size_of::<End>() * usize::from(*len));
        let (ends, _) = ends.as_chunks::<2>();
        let (_, data) = split_tail(rest, offset(ends, ends.len()));
        let kind = self.kind();
        Sections { data, ends, kind }
    }

    /// Its own bytes, without those of a row before them.
    fn as_bytes(&self) -> &[u8] {
        let Sections { data, ends, .. } = self.sections();
        split_tail(&self.0, data.len() + size_of_val(ends) + TRAILER_BYTES).1
    }

    /// A copy that shares nothing.
    pub(super) fn deep_clone(&self) -> Self {
        Self(self.as_bytes().into())
    }

    /// Replaces the record at `Ok(rank)`, or inserts one before `Err(rank)`. False, and no change, if it does not fit.
    pub(super) fn put(&mut self, place: Result<usize, usize>, record: Record<'_>) -> bool {
        let sections = self.sections();
        let (Ok(rank) | Err(rank)) = place;
        let old = sections.get(rank).filter(|_| place.is_ok());
        let (rank, replaced) = (rank.min(sections.len()), usize::from(old.is_some()));
        let bytes = sections.bytes() - old.map_or(0, |old| old.bytes()) + record.bytes();
        if !fit(sections.len() + 1 - replaced, bytes) {
            return false;
        }
        self.0 = sections.spliced(rank..rank + replaced, Some(record));
        true
    }

    /// Removes those ranks that exist.
    pub(super) fn remove(&mut self, ranks: Range<usize>) {
        let sections = self.sections();
        let ranks = ranks.start..ranks.end.min(sections.len());
        if !ranks.is_empty() {
            self.0 = sections.spliced(ranks, None);
        }
    }
}

impl<'a> Sections<'a> {
    pub(super) const fn len(self) -> usize {
        self.ends.len() / 2
    }

    /// Of all names and values.
    pub(super) fn bytes(self) -> usize {
        self.data.len() - self.len() * score_bytes(self.kind)
    }

    /// Only a sorted set's record has a tag.
    #[inline]
    pub(super) fn get(self, rank: usize) -> Option<Record<'a>> {
        if rank >= self.len() {
            return None;
        }
        let (name, value) = (self.part(2 * rank), self.part(2 * rank + 1));
        if self.kind != Kind::SortedSet {
            let tag = 0;
            return Some(Record { tag, name, value });
        }
        let (tag, value) = (u64::from_le_bytes(value.try_into().ok()?), &[]);
        Some(Record { tag, name, value })
    }

    /// The rank of the first record with a name.
    pub(super) fn position(self, name: &[u8]) -> Option<usize> {
        (0..self.len()).find(|rank| {
            let other = self.part(2 * rank);
            // Names often share their length and their beginning, but seldom their last byte.
            other.last() == name.last() && other == name
        })
    }

    /// How many records are before a point, if they are sorted. If not, it gives what a tree's leaf would.
    pub(super) fn partition_point(self, is_before: impl Fn(Record<'a>) -> bool) -> usize {
        let ranks: [usize; MAX_RECORDS] = array::from_fn(|rank| rank);
        let ranks = ranks.get(..self.len()).unwrap_or_default();
        ranks.partition_point(|rank| self.get(*rank).is_some_and(&is_before))
    }

    /// Names and values, counted in turn.
    #[inline]
    fn part(self, nth: usize) -> &'a [u8] {
        let bytes = offset(self.ends, nth)..offset(self.ends, nth + 1);
        self.data.get(bytes).unwrap_or_default()
    }

    /// The bytes of a copy in which one record, or none, replaces some. The ranks must exist.
    fn spliced(self, ranks: Range<usize>, record: Option<Record<'_>>) -> Arc<[u8]> {
        let Self { data, ends, kind } = self;
        let (first, next) = (2 * ranks.start, 2 * ranks.end);
        let (from, to) = (offset(ends, first), offset(ends, next));
        let room = packed_len(kind, 1, record.map_or(0, |it| it.bytes()));
        let mut bytes = Vec::with_capacity(data.len() + size_of_val(ends) + room);
        bytes.extend_from_slice(data.get(..from).unwrap_or_default());
        let added = record.map(|record| push(&mut bytes, kind, record));
        let moved_to = bytes.len();
        bytes.extend_from_slice(data.get(to..).unwrap_or_default());
        bytes.extend_from_slice(ends.get(..first).unwrap_or_default().as_flattened());
        if let Some(added) = &added {
            bytes.extend_from_slice(added.as_flattened());
        }
        for nth in next..ends.len() {
            bytes.extend_from_slice(&end_at(offset(ends, nth + 1) - to + moved_to));
        }
        let len = self.len() - ranks.len() + usize::from(added.is_some());
        bytes.extend([len as u8, kind as u8]);
        bytes.into()
    }
}

impl Collection {
    /// The same elements, packed if they are few and short enough.
    pub(in crate::cache) fn compact(self) -> Self {
        match &self.0 {
            Form::Trees(trees) if self.packed_len().is_some() => {
                Self(Form::Packed(Packed::of(trees.kind, trees.elements.iter())))
            }
            Form::Packed(_) | Form::Trees(_) => self,
        }
    }

    /// How many bytes it has after [`Self::compact`]; none if it stays a tree.
    pub(in crate::cache) fn packed_len(&self) -> Option<usize> {
        let (len, bytes) = (self.len(), self.0.bytes());
        let is_plain = self.0.is_linear() && self.ttls().is_none();
        (is_plain && fit(len, bytes)).then(|| packed_len(self.kind(), len, bytes))
    }

    /// What a row ends with to hold it; none if it is a tree.
    pub(in crate::cache) fn packed_bytes(&self) -> Option<&[u8]> {
        match &self.0 {
            Form::Packed(packed) => Some(packed.as_bytes()),
            Form::Trees(_) => None,
        }
    }

    /// The collection whose [`Self::packed_bytes`] a row ends with. It shares the row.
    pub(in crate::cache) fn from_row(row: &Arc<[u8]>) -> Self {
        Self(Form::Packed(Packed(Arc::clone(row))))
    }

    /// The kind of that collection.
    #[inline]
    pub(in crate::cache) fn packed_kind(row: &[u8]) -> Kind {
        let number = row.last().copied().unwrap_or(0);
        Kind::from_number(number.into()).unwrap_or_default()
    }
}

/// True if so many records, with so many bytes of names and values, can be packed.
const fn fit(records: usize, bytes: usize) -> bool {
    records <= MAX_RECORDS && bytes <= MAX_BYTES
}

fn packed_len(kind: Kind, records: usize, bytes: usize) -> usize {
    bytes + records * (score_bytes(kind) + 2 * size_of::<End>()) + TRAILER_BYTES
}

fn score_bytes(kind: Kind) -> usize {
    usize::from(kind == Kind::SortedSet) * SCORE_BYTES
}

/// Appends a record to the data, and returns where its name and its value end.
fn push(data: &mut Vec<u8>, kind: Kind, record: Record<'_>) -> [End; 2] {
    data.extend_from_slice(record.name);
    let name_end = end_at(data.len());
    if kind == Kind::SortedSet {
        data.extend_from_slice(&record.tag.to_le_bytes());
    } else {
        data.extend_from_slice(record.value);
    }
    [name_end, end_at(data.len())]
}

const fn end_at(offset: usize) -> End {
    (offset as u16).to_le_bytes()
}

/// The bytes of the first so many names and values.
#[inline]
fn offset(ends: &[End], count: usize) -> usize {
    let last = count.checked_sub(1).and_then(|last| ends.get(last));
    last.map_or(0, |end| usize::from(u16::from_le_bytes(*end)))
}

/// Splits off the last so many bytes.
#[inline]
const fn split_tail(bytes: &[u8], len: usize) -> (&[u8], &[u8]) {
    bytes.split_at(bytes.len().saturating_sub(len))
}
