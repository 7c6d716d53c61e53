//! The bodies that are alive at one moment, by log entry: what has to be kept of a log when it is purged.
//!
//! Invariant: the runs are ascending by entry and ordinal.

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, fields},
    types::{body::BodyRef, id::LogIndex},
};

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

/// The runs among bodies, in the order in which these come.
fn runs_of(bodies: impl Iterator<Item = BodyRef>) -> impl Iterator<Item = Run> {
    let mut bodies = bodies.peekable();
    std::iter::from_fn(move || {
        let body = bodies.next()?;
        let mut run = Run {
            index: body.index,
            first: body.ordinal,
            count: 1,
            bytes: body.length,
        };
        while let Some(next) = bodies.next_if(|it| it.index == run.index && it.ordinal == run.end())
        {
            run.count += 1;
            run.bytes = run.bytes.saturating_add(next.length);
        }
        Some(run)
    })
}

impl FromIterator<BodyRef> for LiveBodies {
    fn from_iter<I: IntoIterator<Item = BodyRef>>(bodies: I) -> Self {
        Self::sorted(runs_of(bodies.into_iter()).collect())
    }
}

impl LiveBodies {
    /// Like collecting them, but it counts first. Every key of a cache may be a run until they are sorted, and a list that grew
    /// by doubling would take up to three times the memory.
    pub(crate) fn counted<I: Iterator<Item = BodyRef>>(bodies: impl Fn() -> I) -> Self {
        let mut runs = Vec::with_capacity(runs_of(bodies()).count());
        runs.extend(runs_of(bodies()));
        Self::sorted(runs)
    }

    fn sorted(mut runs: Vec<Run>) -> Self {
        runs.sort_unstable();
        // The cache's values come by key, so neighbours in an entry meet only now.
        runs.dedup_by(|next, run| {
            let follows = run.index == next.index && run.end() == next.first;
            if follows {
                run.count = run.count.saturating_add(next.count);
                run.bytes = run.bytes.saturating_add(next.bytes);
            }
            follows
        });
        runs.shrink_to_fit();
        Self(runs)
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
    const fn end(&self) -> u32 {
        self.first.saturating_add(self.count)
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
    }
}
