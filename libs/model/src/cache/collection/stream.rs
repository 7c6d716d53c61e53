//! Reads a stream: its entries by id, its consumer groups, and the entries that they have not acknowledged.
//!
//! Invariant: all of a stream is records of one collection, ordered by name. So it is cloned, packed, saved and backed up
//! as any other collection is, and no read costs more than a search and its result.

mod edit;
mod id;
mod layout;

use std::{iter, ops::RangeInclusive};

use self::layout::{
    CONSUMER_NAMES, CONSUMERS, COUNTERS, ENTRIES, GROUP_STATE, GROUPS, OWNED, PENDING, Section,
    numbers, push_number, take_number,
};
pub use self::{edit::StreamEdit, id::StreamId};
use super::Collection;

/// All ids.
pub const ALL_IDS: RangeInclusive<StreamId> = StreamId::MIN..=StreamId::MAX;

/// See the module.
#[derive(Clone, Copy)]
pub struct Stream<'a>(&'a Collection);

/// What a stream remembers of entries that may be gone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The next entry must have a greater id.
    pub last_id: StreamId,
    /// The greatest id that was deleted singly. Trimming does not move it.
    pub max_deleted_id: StreamId,
    /// How many entries were ever added.
    pub entries_added: u64,
}

/// One entry of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamEntry<'a> {
    /// Its id.
    pub id: StreamId,
    /// Its content, as [`encode_fields`] returns it.
    pub fields: &'a [u8],
}

/// A consumer group.
#[derive(Clone, Copy)]
pub struct Group<'a> {
    /// Its name.
    pub name: &'a [u8],
    /// Entries up to this id are not new to it.
    pub last_id: StreamId,
    /// How many of the entries that were ever added it has read, if that is known.
    pub entries_read: Option<u64>,
    number: u64,
    stream: Stream<'a>,
}

/// A member of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consumer<'a> {
    /// Its name.
    pub name: &'a [u8],
    /// When it last tried to read or claim, in Unix milliseconds.
    pub seen: u64,
    /// When entries last became pending with it, likewise.
    pub active: Option<u64>,
    number: u64,
}

/// An entry that was delivered and is not acknowledged. The entry itself may be gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The entry's id.
    pub id: StreamId,
    /// When it was last delivered, in Unix milliseconds.
    pub time: u64,
    /// How often it was delivered.
    pub deliveries: u64,
    consumer: u64,
}

/// The content of an entry with these names and values, in turn.
#[must_use]
pub fn encode_fields(parts: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.as_ref().len() + 2).sum();
    let mut fields = Vec::with_capacity(length);
    for part in parts {
        push_number(&mut fields, part.as_ref().len() as u64);
        fields.extend_from_slice(part.as_ref());
    }
    fields
}

impl<'a> StreamEntry<'a> {
    /// Its names and values, in turn.
    pub fn parts(self) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = self.fields;
        iter::from_fn(move || {
            rest.first()?;
            let length = usize::try_from(take_number(&mut rest)).ok()?;
            rest.split_off(..length)
        })
    }
}

impl Collection {
    /// Reads it as a stream. That is meaningless for another kind.
    #[must_use]
    pub const fn stream(&self) -> Stream<'_> {
        Stream(self)
    }
}

impl<'a> Stream<'a> {
    /// False for a key without a value. A stream outlives its last entry.
    #[must_use]
    pub fn exists(self) -> bool {
        !self.0.is_empty()
    }

    /// Its counters.
    #[must_use]
    pub fn counters(self) -> Counters {
        self.header().0
    }

    /// How many entries it has.
    #[must_use]
    pub fn length(self) -> usize {
        self.section(&[ENTRIES]).ranks().len()
    }

    /// The entries with these ids, ascending.
    pub fn entries(
        self,
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = StreamEntry<'a>> + ExactSizeIterator {
        let section = self.section(&[ENTRIES]);
        let ranks = section.ranks_of(ids);
        section.records(ranks).map(entry)
    }

    /// The entries above an id, ascending.
    pub fn entries_after(
        self,
        id: StreamId,
    ) -> impl DoubleEndedIterator<Item = StreamEntry<'a>> + ExactSizeIterator {
        self.entries(id.above())
    }

    /// The entries after the first so many.
    pub fn entries_from(self, rank: usize) -> impl Iterator<Item = StreamEntry<'a>> {
        let section = self.section(&[ENTRIES]);
        let ranks = section.ranks();
        let rest = ranks.start.saturating_add(rank)..ranks.end;
        section.records(rest).map(entry)
    }

    /// The entry with an id.
    #[must_use]
    pub fn entry(self, id: StreamId) -> Option<StreamEntry<'a>> {
        let fields = self.section(&[ENTRIES, id.ms, id.sequence]).get(&[])?;
        Some(StreamEntry { id, fields })
    }

    /// Its groups, by name.
    pub fn groups(self) -> impl ExactSizeIterator<Item = Group<'a>> {
        let records = self.section(&[GROUPS]).all();
        records.map(move |(name, value)| Group::new(self, name, value))
    }

    /// The group with a name.
    #[must_use]
    pub fn group(self, name: &'a [u8]) -> Option<Group<'a>> {
        let value = self.section(&[GROUPS]).get(name)?;
        Some(Group::new(self, name, value))
    }

    /// The counters, and the last number that a group or a consumer has got.
    fn header(self) -> (Counters, u64) {
        // The first record is found without a search.
        let first = self
            .0
            .0
            .get(0)
            .filter(|it| numbers::<1>(it.name) == [COUNTERS]);
        let [ms, sequence, deleted_ms, deleted, entries_added, number] =
            numbers(first.map_or(&[][..], |it| it.value));
        let counters = Counters {
            last_id: StreamId::new(ms, sequence),
            max_deleted_id: StreamId::new(deleted_ms, deleted),
            entries_added,
        };
        (counters, number)
    }

    fn section(self, prefix: &[u64]) -> Section<'a> {
        Section::new(self.0, prefix)
    }
}

impl<'a> Group<'a> {
    fn new(stream: Stream<'a>, name: &'a [u8], value: &[u8]) -> Self {
        let [number, ms, sequence, is_counted, read] = numbers(value);
        Self {
            name,
            last_id: StreamId::new(ms, sequence),
            entries_read: (is_counted != 0).then_some(read),
            number,
            stream,
        }
    }

    /// Its consumers, by name.
    pub fn consumers(self) -> impl ExactSizeIterator<Item = Consumer<'a>> {
        let records = self.section(CONSUMERS).all();
        records.map(|(name, value)| Consumer::new(name, value))
    }

    /// The consumer with a name.
    #[must_use]
    pub fn consumer(self, name: &'a [u8]) -> Option<Consumer<'a>> {
        Some(Consumer::new(name, self.section(CONSUMERS).get(name)?))
    }

    /// Its pending entries with these ids, ascending.
    pub fn pending(
        self,
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = Pending> + ExactSizeIterator {
        let section = self.section(PENDING);
        let ranks = section.ranks_of(ids);
        let records = section.records(ranks);
        records.map(|(id, value)| Pending::new(StreamId::from_name(id), value))
    }

    /// The pending entry with an id.
    #[must_use]
    pub fn pending_entry(self, id: StreamId) -> Option<Pending> {
        let name = [GROUP_STATE, self.number, PENDING, id.ms, id.sequence];
        Some(Pending::new(id, self.stream.section(&name).get(&[])?))
    }

    /// Those of these ids that are pending with one consumer, ascending.
    pub fn pending_with(
        self,
        consumer: Consumer<'a>,
        ids: RangeInclusive<StreamId>,
    ) -> impl ExactSizeIterator<Item = StreamId> {
        let prefix = [GROUP_STATE, self.number, OWNED, consumer.number];
        let section = self.stream.section(&prefix);
        let ranks = section.ranks_of(ids);
        let records = section.records(ranks);
        records.map(|(id, _)| StreamId::from_name(id))
    }

    /// The name of the consumer that has a pending entry.
    #[must_use]
    pub fn owner(self, pending: Pending) -> &'a [u8] {
        let name = [GROUP_STATE, self.number, CONSUMER_NAMES, pending.consumer];
        self.stream.section(&name).get(&[]).unwrap_or_default()
    }

    fn section(self, part: u64) -> Section<'a> {
        self.stream.section(&[GROUP_STATE, self.number, part])
    }
}

impl<'a> Consumer<'a> {
    fn new(name: &'a [u8], value: &[u8]) -> Self {
        let [number, seen, differs, was_active, active] = numbers(value);
        let active = match differs {
            0 => Some(seen),
            _ => (was_active != 0).then_some(active),
        };
        Self {
            name,
            seen,
            active,
            number,
        }
    }
}

impl Pending {
    fn new(id: StreamId, value: &[u8]) -> Self {
        let [consumer, time, deliveries] = numbers(value);
        Self {
            id,
            time,
            deliveries,
            consumer,
        }
    }
}

fn entry<'a>((id, fields): (&'a [u8], &'a [u8])) -> StreamEntry<'a> {
    let id = StreamId::from_name(id);
    StreamEntry { id, fields }
}
