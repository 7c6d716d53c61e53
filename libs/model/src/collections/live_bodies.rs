//! The bodies that are alive at one moment, by log entry: what has to be kept of a log when it is purged.
//!
//! Invariant: the runs are ascending by entry and ordinal.

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, fields},
    types::{body::BodyRef, id::LogIndex},
};

const COMPARISONS_PER_PAUSE: usize = 1 << 15;

/// See the module. A batch of messages takes one run, so a backlog is listed in far less memory than its messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveBodies(Vec<Run>);

/// Consecutive bodies of one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Run {
    index: LogIndex,
    first: u32,
    count: u32,
    bytes: u32,
}

/// The live bodies of one entry.
#[derive(Clone, Copy, Debug)]
pub struct EntryBodies<'a>(&'a [Run]);

/// [`LiveBodies`] that are still being listed, in any order.
#[derive(Debug, Default)]
pub struct UnsortedBodies(Vec<Run>);

impl UnsortedBodies {
    /// An empty list with room for these, if they are added in this order, and for so many `others`. Every key of a cache may
    /// be a run until they are sorted, and a list that grew by doubling would take up to three times the memory.
    pub(crate) fn with_room_for(bodies: impl Iterator<Item = BodyRef>, others: usize) -> Self {
        let (mut last, mut count) = (None::<Run>, others);
        for run in bodies.map(Run::of) {
            if !last.as_mut().is_some_and(|last| last.absorb(&run)) {
                last = Some(run);
                count += 1;
            }
        }
        Self(Vec::with_capacity(count))
    }

    pub(crate) fn add(&mut self, body: BodyRef) {
        let run = Run::of(body);
        if !self.0.last_mut().is_some_and(|last| last.absorb(&run)) {
            self.0.push(run);
        }
    }

    /// The finished list.
    #[must_use]
    pub fn sorted(self) -> LiveBodies {
        self.sorted_with(|| {})
    }

    /// The same, with a call of `pause` about every tenth of a millisecond: millions of keys take long to sort.
    #[must_use]
    pub fn sorted_with(self, mut pause: impl FnMut()) -> LiveBodies {
        let (mut runs, mut comparisons) = (self.0, 0_usize);
        runs.sort_unstable_by(|one, other| {
            comparisons += 1;
            if comparisons.is_multiple_of(COMPARISONS_PER_PAUSE) {
                pause();
            }
            one.cmp(other)
        });
        // The cache's values come by key, so neighbours in an entry meet only now.
        runs.dedup_by(|next, run| run.absorb(next));
        runs.shrink_to_fit();
        LiveBodies(runs)
    }
}

impl FromIterator<BodyRef> for LiveBodies {
    fn from_iter<I: IntoIterator<Item = BodyRef>>(bodies: I) -> Self {
        let mut list = UnsortedBodies::default();
        bodies.into_iter().for_each(|body| list.add(body));
        list.sorted()
    }
}

impl LiveBodies {
    /// Like collecting them, but it counts first: see [`UnsortedBodies::with_room_for`].
    pub(crate) fn counted<I: Iterator<Item = BodyRef>>(bodies: impl Fn() -> I) -> Self {
        let mut list = UnsortedBodies::with_room_for(bodies(), 0);
        bodies().for_each(|body| list.add(body));
        list.sorted()
    }
}

fields!(Run {
    index,
    first,
    count,
    bytes
});

impl Encode for LiveBodies {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.0.encode_into(out);
    }
}

impl Decode for LiveBodies {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let runs = Vec::<Run>::decode_from(input)?;
        if !runs.is_sorted() {
            return Err(DecodeError::NotAscending);
        }
        Ok(Self(runs))
    }
}

impl Run {
    const fn of(body: BodyRef) -> Self {
        Self {
            index: body.index,
            first: body.ordinal,
            count: 1,
            bytes: body.length,
        }
    }

    const fn end(&self) -> u32 {
        self.first.saturating_add(self.count)
    }

    /// Takes in the next run if that begins where this one ends.
    fn absorb(&mut self, next: &Self) -> bool {
        let follows = self.index == next.index && self.end() == next.first;
        if follows {
            self.count = self.count.saturating_add(next.count);
            self.bytes = self.bytes.saturating_add(next.bytes);
        }
        follows
    }
}

impl LiveBodies {
    /// The entries that have one, ascending.
    pub fn entries(&self) -> impl Iterator<Item = LogIndex> + '_ {
        let entries = self.0.chunk_by(|one, next| one.index == next.index);
        entries.filter_map(|runs| Some(runs.first()?.index))
    }

    /// Those of an entry, if it has any.
    #[must_use]
    pub fn of(&self, index: LogIndex) -> Option<EntryBodies<'_>> {
        let from = self.0.partition_point(|run| run.index < index);
        let runs = self.0.get(from..self.up_to(index))?;
        (!runs.is_empty()).then_some(EntryBodies(runs))
    }

    /// The next entry that has one.
    #[must_use]
    pub fn entry_after(&self, index: LogIndex) -> Option<LogIndex> {
        self.0.get(self.up_to(index)).map(|run| run.index)
    }

    /// Leaves out the entries up to this one, and frees their memory.
    pub fn forget_up_to(&mut self, index: LogIndex) {
        self.0.drain(..self.up_to(index));
        self.0.shrink_to_fit();
    }

    /// Leaves out the entries after this one.
    pub fn forget_after(&mut self, index: LogIndex) {
        self.0.truncate(self.up_to(index));
    }

    fn up_to(&self, index: LogIndex) -> usize {
        self.0.partition_point(|run| run.index <= index)
    }
}

impl EntryBodies<'_> {
    /// How many there are.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.iter().map(|run| u64::from(run.count)).sum()
    }

    /// Their lengths together.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.iter().map(|run| u64::from(run.bytes)).sum()
    }

    /// Their ordinals.
    pub fn ordinals(&self) -> impl Iterator<Item = u32> + '_ {
        self.0.iter().flat_map(|run| run.first..run.end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_in_an_entry_become_one_run_in_any_order() {
        let places = [(7, 2), (7, 3), (5, 0), (7, 0), (5, 2), (7, 1)];
        let bodies = places.map(|(index, ordinal)| BodyRef {
            index: LogIndex(index),
            ordinal,
            length: 10,
        });
        let run = |index, first, count: u32| Run {
            index: LogIndex(index),
            first,
            count,
            bytes: 10 * count,
        };
        let expected = LiveBodies(vec![run(5, 0, 1), run(5, 2, 1), run(7, 0, 4)]);
        assert_eq!(LiveBodies::counted(|| bodies.into_iter()), expected);
        assert_eq!(bodies.into_iter().collect::<LiveBodies>(), expected);
        let mut list = UnsortedBodies::with_room_for(bodies.into_iter(), 0);
        bodies.into_iter().for_each(|body| list.add(body));
        assert_eq!((list.0.len(), list.0.capacity()), (5, 5));
    }
}
