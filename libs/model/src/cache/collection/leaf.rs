//! A run of records, packed into two allocations so that it is cheap to copy and to free.
//!
//! Invariant: the records lie in the buffer in order and without gaps.

use std::ops::Range;

use crate::collections::allocation::shrink;

/// Memory of a record beside its bytes.
pub(super) const HEADER_BYTES: usize = size_of::<Header>();

/// What a tree stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Record<'a> {
    /// Sorts before the name: a hash or a score.
    pub(super) tag: u64,
    pub(super) name: &'a [u8],
    pub(super) value: &'a [u8],
}

impl Record<'_> {
    pub(super) const fn bytes(&self) -> usize {
        self.name.len() + self.value.len()
    }
}

/// See the module.
#[derive(Clone, Default)]
pub(super) struct Leaf {
    headers: Vec<Header>,
    buffer: Vec<u8>,
}

/// A record's value ends where the next record starts. Names and values are bounded, so offsets fit 32 bits.
#[derive(Clone, Copy)]
struct Header {
    tag: u64,
    start: u32,
    name_len: u32,
}

impl Leaf {
    /// Of records that have so many bytes.
    pub(super) fn of<'a>(records: impl ExactSizeIterator<Item = Record<'a>>, bytes: usize) -> Self {
        let mut leaf = Self {
            headers: Vec::with_capacity(records.len()),
            buffer: Vec::with_capacity(bytes),
        };
        for record in records {
            leaf.push(record);
        }
        leaf
    }

    /// Appends a record. Unlike [`Self::splice`], it may leave spare capacity.
    pub(super) fn push(&mut self, record: Record<'_>) {
        self.headers.push(Header {
            tag: record.tag,
            start: self.buffer.len() as u32,
            name_len: record.name.len() as u32,
        });
        self.buffer.extend_from_slice(record.name);
        self.buffer.extend_from_slice(record.value);
    }

    /// Removes all records, and keeps the capacity.
    pub(super) fn clear(&mut self) {
        self.headers.clear();
        self.buffer.clear();
    }

    pub(super) const fn len(&self) -> usize {
        self.headers.len()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.buffer.len()
    }

    pub(super) fn get(&self, at: usize) -> Option<Record<'_>> {
        let header = self.headers.get(at)?;
        let bytes = self.buffer.get(header.start as usize..self.start(at + 1))?;
        let (name, value) = bytes.split_at_checked(header.name_len as usize)?;
        let tag = header.tag;
        Some(Record { tag, name, value })
    }

    /// How many records are before a point, in a sorted leaf.
    pub(super) fn partition_point(&self, is_before: impl Fn(u64, &[u8]) -> bool) -> usize {
        self.headers
            .partition_point(|header| is_before(header.tag, self.name(header)))
    }

    pub(super) fn position(&self, is_wanted: &impl Fn(u64, &[u8]) -> bool) -> Option<usize> {
        let mut headers = self.headers.iter();
        headers.position(|header| is_wanted(header.tag, self.name(header)))
    }

    /// Replaces records by one or none. It keeps no larger blocks than it needs, which limits would not count.
    pub(super) fn splice(&mut self, range: Range<usize>, record: Option<Record<'_>>) {
        let (from, to) = (self.start(range.start), self.start(range.end));
        let (added, old_len) = (record.map_or(0, |it| it.bytes()), self.buffer.len());
        let new_len = old_len - (to - from) + added;
        if new_len != old_len {
            self.buffer.reserve_exact(new_len.saturating_sub(old_len));
            self.buffer.resize(new_len.max(old_len), 0);
            self.buffer.copy_within(to..old_len, from + added);
            self.buffer.truncate(new_len);
            shrink(&mut self.buffer);
            for header in self.headers.iter_mut().skip(range.end) {
                header.start = header.start - (to - from) as u32 + added as u32;
            }
        }
        self.headers.drain(range.clone());
        if let Some((record, gap)) = record.zip(self.buffer.get_mut(from..from + added)) {
            let (name, value) = gap.split_at_mut(record.name.len());
            name.copy_from_slice(record.name);
            value.copy_from_slice(record.value);
            let header = Header {
                tag: record.tag,
                start: from as u32,
                name_len: record.name.len() as u32,
            };
            self.headers.reserve_exact(1);
            self.headers.insert(range.start, header);
        }
        shrink(&mut self.headers);
    }

    /// Appends some records of another leaf.
    pub(super) fn append(&mut self, other: &Self, range: Range<usize>) {
        let (from, to) = (other.start(range.start), other.start(range.end));
        let base = self.buffer.len() as u32;
        let headers = other.headers.get(range).unwrap_or_default();
        self.headers.reserve_exact(headers.len());
        self.headers.extend(headers.iter().map(|header| Header {
            start: header.start - from as u32 + base,
            ..*header
        }));
        self.buffer.reserve_exact(to - from);
        self.buffer
            .extend_from_slice(other.buffer.get(from..to).unwrap_or_default());
    }

    fn start(&self, at: usize) -> usize {
        let header = self.headers.get(at);
        header.map_or(self.buffer.len(), |header| header.start as usize)
    }

    #[inline]
    fn name(&self, header: &Header) -> &[u8] {
        let start = header.start as usize;
        let name = self.buffer.get(start..start + header.name_len as usize);
        name.unwrap_or_default()
    }
}
