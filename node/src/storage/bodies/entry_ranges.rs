//! Sets of log entries, by index: what stays of a log is mostly a few long runs.
//!
//! Invariant: the runs are ascending, and neither overlap nor touch.

use lockstep_model::LogIndex;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EntryRanges {
    /// First and last index of each.
    runs: Vec<(u64, u64)>,
}

impl EntryRanges {
    /// Of ascending indexes.
    pub(crate) fn of(indexes: impl IntoIterator<Item = LogIndex>) -> Self {
        let mut runs: Vec<(u64, u64)> = Vec::new();
        for LogIndex(index) in indexes {
            match runs.last_mut() {
                Some((_, last)) if last.saturating_add(1) >= index => *last = (*last).max(index),
                Some(_) | None => runs.push((index, index)),
            }
        }
        runs.shrink_to_fit();
        Self { runs }
    }

    /// What is between `first` and `last`, both included, and not in the set.
    pub(crate) fn gaps(&self, first: u64, last: u64) -> Vec<(u64, u64)> {
        let mut gaps = Vec::new();
        let mut next = first;
        for (from, to) in self.from(first) {
            if from > last {
                break;
            }
            if from > next {
                gaps.push((next, from - 1));
            }
            next = to.saturating_add(1);
        }
        if next <= last {
            gaps.push((next, last));
        }
        gaps
    }

    /// Ranges that cover what is in this set, not above `last`, and not in the other. Each goes on to the next index of
    /// the other set: RocksDB deletes few ranges faster, and underestimates the bytes of one that ends at a key.
    pub(crate) fn without(&self, other: &Self, last: u64) -> Vec<(u64, u64)> {
        let gaps = other.gaps(0, last).into_iter();
        gaps.filter_map(|(from, to)| {
            let first = self.iter_from(from).next()?;
            (first <= to).then_some((first, to))
        })
        .collect()
    }

    /// The same entries, but exactly where a range would cover fewer than `few` of them.
    pub(crate) fn without_exactly(&self, other: &Self, last: u64, few: usize) -> Vec<(u64, u64)> {
        let mut runs = Vec::new();
        for (from, to) in self.without(other, last) {
            let within = || self.iter_from(from).take_while(move |index| *index <= to);
            if within().take(few).count() < few {
                runs.extend(Self::of(within().map(LogIndex)).runs);
            } else {
                runs.push((from, to));
            }
        }
        runs
    }

    /// True if the index is in the set.
    pub(crate) fn contains(&self, index: u64) -> bool {
        self.iter_from(index).next() == Some(index)
    }

    /// The indexes from `first` on.
    pub(crate) fn iter_from(&self, first: u64) -> impl Iterator<Item = u64> + '_ {
        self.from(first)
            .flat_map(move |(from, to)| from.max(first)..=to)
    }

    /// The runs that end at `first` or later.
    fn from(&self, first: u64) -> impl Iterator<Item = (u64, u64)> + '_ {
        let skip = self.runs.partition_point(|(_, to)| *to < first);
        self.runs.iter().skip(skip).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(indexes: &[u64]) -> EntryRanges {
        EntryRanges::of(indexes.iter().copied().map(LogIndex))
    }

    #[test]
    fn gaps_are_what_is_missing() {
        let some = set(&[2, 3, 3, 5, 9]);
        assert_eq!(some.gaps(0, 10), [(0, 1), (4, 4), (6, 8), (10, 10)]);
        assert_eq!(some.gaps(3, 5), [(4, 4)]);
        assert_eq!(some.gaps(2, 3), []);
        assert_eq!(set(&[]).gaps(1, 2), [(1, 2)]);
        assert_eq!(some.iter_from(3).collect::<Vec<_>>(), [3, 5, 9]);
    }

    #[test]
    fn what_is_not_in_another_set_is_found_up_to_a_bound() {
        let before = set(&[1, 2, 3, 4, 7, 8]);
        assert_eq!(before.without(&set(&[2, 8]), 100), [(1, 1), (3, 7)]);
        assert_eq!(before.without(&set(&[2, 8]), 3), [(1, 1), (3, 3)]);
        assert_eq!(before.without(&before, 100), []);
        let exactly = |few| before.without_exactly(&set(&[2, 8]), 100, few);
        assert_eq!(exactly(3), [(1, 1), (3, 7)]);
        assert_eq!(exactly(4), [(1, 1), (3, 4), (7, 7)]);
    }
}
