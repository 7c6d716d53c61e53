//! The records of a stream. Snapshots and backups hold them, so this is a stored format.
//!
//! | name | value |
//! |---|---|
//! | [`COUNTERS`] | last id, greatest deleted id, entries added, last number of a group or consumer |
//! | [`GROUPS`], the group's name | its number, last id, 1 if it counts the entries read, that count |
//! | [`GROUP_STATE`], group, [`CONSUMERS`], the consumer's name | its number, when it was seen; unless it was active then: 1, 1 if it ever was, when |
//! | [`GROUP_STATE`], group, [`CONSUMER_NAMES`], consumer | its name |
//! | [`GROUP_STATE`], group, [`PENDING`], id | consumer, time of delivery, deliveries |
//! | [`GROUP_STATE`], group, [`OWNED`], consumer, id | nothing |
//! | [`ENTRIES`], id | the length and the bytes of each name and value |
//!
//! Pending entries refer to their group and consumer by number, so their size does not depend on any name. A number is its
//! count of significant bytes and then these, the highest first.
//!
//! Invariants: names sort as their numbers do; any bytes can be read, so records from a damaged backup cause no panic.

use std::{
    array,
    ops::{Range, RangeInclusive},
};

use super::StreamId;
use crate::cache::collection::{Collection, leaf::Record};

pub(super) const COUNTERS: u64 = 0;
pub(super) const GROUPS: u64 = 1;
pub(super) const GROUP_STATE: u64 = 2;
pub(super) const ENTRIES: u64 = 3;

pub(super) const CONSUMERS: u64 = 0;
pub(super) const CONSUMER_NAMES: u64 = 1;
pub(super) const PENDING: u64 = 2;
pub(super) const OWNED: u64 = 3;

/// Most bytes that precede the name of a group or a consumer in its record's name.
pub(super) const MAX_PREFIX_BYTES: usize = 12;
/// Most bytes of a number.
const MAX_NUMBER_BYTES: usize = 1 + size_of::<u64>();

pub(super) fn push_number(out: &mut Vec<u8>, number: u64) {
    let zeros = number.leading_zeros() as usize / 8;
    out.push((size_of::<u64>() - zeros) as u8);
    out.extend(number.to_be_bytes().into_iter().skip(zeros));
}

/// Zero at the end of the bytes.
pub(super) fn take_number(bytes: &mut &[u8]) -> u64 {
    let length = bytes.split_off_first().copied().unwrap_or(0);
    let digits = bytes.split_off(..usize::from(length)).unwrap_or_default();
    let append = |number: u64, digit: &u8| (number << 8) | u64::from(*digit);
    digits.iter().fold(0, append)
}

/// The first numbers in some bytes.
pub(super) fn numbers<const N: usize>(mut bytes: &[u8]) -> [u64; N] {
    array::from_fn(|_| take_number(&mut bytes))
}

/// Numbers, and bytes after them.
pub(super) fn encode(numbers: &[u64], tail: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(numbers.len() * MAX_NUMBER_BYTES + tail.len());
    for number in numbers {
        push_number(&mut bytes, *number);
    }
    bytes.extend_from_slice(tail);
    bytes
}

/// The records whose names begin with some numbers.
pub(super) struct Section<'a> {
    stream: &'a Collection,
    prefix: Vec<u8>,
}

impl<'a> Section<'a> {
    pub(super) fn new(stream: &'a Collection, prefix: &[u64]) -> Self {
        let prefix = encode(prefix, &[]);
        Self { stream, prefix }
    }

    pub(super) fn ranks(&self) -> Range<usize> {
        self.between(&self.prefix, &self.prefix)
    }

    /// Of those whose names go on with one of these ids.
    pub(super) fn ranks_of(&self, ids: RangeInclusive<StreamId>) -> Range<usize> {
        let name = |id: &StreamId| {
            let mut name = self.prefix.clone();
            push_number(&mut name, id.ms);
            push_number(&mut name, id.sequence);
            name
        };
        self.between(&name(ids.start()), &name(ids.end()))
    }

    /// The value of the record whose name goes on with these bytes.
    pub(super) fn get(mut self, tail: &[u8]) -> Option<&'a [u8]> {
        self.prefix.extend_from_slice(tail);
        let rank = self.stream.find_record(&self.prefix).ok()?;
        Some(self.stream.0.get(rank)?.value)
    }

    /// Of each record at these ranks, the rest of its name, and its value.
    pub(super) fn records(
        self,
        ranks: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = (&'a [u8], &'a [u8])> + ExactSizeIterator {
        let skipped = self.prefix.len();
        let split = move |it: Record<'a>| (it.name.get(skipped..).unwrap_or_default(), it.value);
        self.stream.0.range(ranks).map(split)
    }

    pub(super) fn all(self) -> impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])> {
        let ranks = self.ranks();
        self.records(ranks)
    }

    /// From the first name up to all that begin with the last.
    fn between(&self, first: &[u8], last: &[u8]) -> Range<usize> {
        let records = &self.stream.0;
        let start = records.seek(None, &|name| name < first);
        let end = records.seek(None, &|name| name < last || name.starts_with(last));
        start..end.max(start)
    }
}

impl Collection {
    /// The rank of a stream's record, or where it belongs.
    pub(in crate::cache::collection) fn find_record(&self, name: &[u8]) -> Result<usize, usize> {
        // Adding an entry writes both ends, and needs no search.
        let (len, first) = (self.len(), self.0.get(0));
        let last = self.0.get(len.saturating_sub(1));
        if first.is_some_and(|it| it.name == name) {
            return Ok(0);
        }
        if last.is_none_or(|it| it.name < name) {
            return Err(len);
        }
        let rank = self.0.seek(None, &|other| other < name);
        let found = self.0.get(rank).filter(|it| it.name == name);
        found.map(|_| rank).ok_or(rank)
    }

    pub(in crate::cache::collection) fn put_record(&mut self, name: &[u8], value: &[u8]) {
        let (place, tag) = (self.find_record(name), 0);
        self.put(place, Record { tag, name, value });
    }

    /// None if there is no such record.
    pub(super) fn remove_record(&mut self, name: &[u8]) -> Option<()> {
        let rank = self.find_record(name).ok()?;
        self.remove(rank..rank + 1);
        Some(())
    }
}
