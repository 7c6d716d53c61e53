//! A collection as a vector, and random edits for it.

use lockstep_model::cache::{
    collection::{Collection, Edit, Element},
    id::Kind,
};
use xxhash_rust::xxh3::xxh3_64;

pub(super) const KINDS: [Kind; 4] = [Kind::Hash, Kind::Set, Kind::SortedSet, Kind::List];

/// A name, a value and a score.
pub(super) type Owned = (Vec<u8>, Vec<u8>, f64);

pub(super) fn owned(element: Element<'_>) -> Owned {
    (element.name.to_vec(), element.value.to_vec(), element.score)
}

/// Hashes and sets are sorted by name.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Naive(pub(super) Kind, pub(super) Vec<Owned>);

impl Naive {
    pub(super) fn of(collection: &Collection) -> Self {
        let mut elements: Vec<_> = collection.iter().map(owned).collect();
        if matches!(collection.kind(), Kind::Hash | Kind::Set) {
            elements.sort_by(|one, other| one.0.cmp(&other.0));
        }
        Self(collection.kind(), elements)
    }

    /// How many elements it adds or removes.
    pub(super) fn apply(&mut self, edit: Edit<'_>) -> usize {
        let (len, all) = (self.1.len(), &mut self.1);
        let mut put = |name: &[u8], value: &[u8], score: f64| {
            all.retain(|it| it.0 != name);
            let at = all.partition_point(|it| (it.2, it.0.as_slice()) < (score, name));
            all.insert(at, (name.to_vec(), value.to_vec(), score));
        };
        match edit {
            Edit::Put { name, value } => put(name, value, 0.0),
            Edit::Add { name } => put(name, b"", 0.0),
            Edit::Score { name, score } => put(name, b"", score),
            Edit::Remove { name } | Edit::RemoveEqual { name, count: 0 } => {
                all.retain(|it| it.0 != name);
            }
            Edit::Insert { rank, name } => all.insert(rank.min(len), (name.to_vec(), vec![], 0.0)),
            Edit::Replace { rank, name } if rank < len => all[rank].0 = name.to_vec(),
            Edit::Replace { .. }
            | Edit::Expire { .. }
            | Edit::RemoveExpired { .. }
            | Edit::Stream(_) => {}
            Edit::RemoveRange { start, end } => drop(all.drain(start.min(len)..end.min(len))),
            Edit::RemoveEqual { name, count } => {
                for _ in 0..count.abs() {
                    let mut equal = (0..all.len()).filter(|at| all[*at].0 == name);
                    if let Some(at) = if count > 0 {
                        equal.next()
                    } else {
                        equal.next_back()
                    } {
                        all.remove(at);
                    }
                }
            }
        }
        all.len().abs_diff(len)
    }
}

/// Random choices from a seed.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(1);
        xxh3_64(&self.0.to_le_bytes()) as usize % bound
    }

    /// One of so many names. One is empty, and some are larger than a leaf.
    pub(super) fn name(&mut self, names: usize) -> Vec<u8> {
        let nth = self.below(names);
        let times = if nth % 23 == 5 { 1_500 } else { nth % 101 };
        format!("{nth},").repeat(times).into_bytes()
    }

    pub(super) fn score(&mut self) -> f64 {
        let special = [f64::NEG_INFINITY, -0.0, 0.0, 5e-324, f64::INFINITY];
        let plain = self.below(200) as f64 / 3.0 - 30.0;
        special.get(self.below(12)).copied().unwrap_or(plain)
    }

    /// An edit that adds with a chance of `growth` percent.
    pub(super) fn edit<'a>(
        &mut self,
        of: &Naive,
        growth: usize,
        [name, value]: &'a [Vec<u8>; 2],
    ) -> Edit<'a> {
        let len = of.1.len();
        let rank = [0, len, self.below(len + 2), self.below(len + 2)][self.below(4)];
        let longest = if growth < 50 && self.below(20) == 0 {
            len + 2
        } else {
            4
        };
        let (start, end) = (rank, rank + self.below(longest));
        let (score, count) = (self.score(), self.below(5) as i64 - 2);
        match (of.0, self.below(100) < growth, self.below(3)) {
            (Kind::Hash, true, _) => Edit::Put { name, value },
            (Kind::Set, true, _) => Edit::Add { name },
            (Kind::SortedSet, true, _) => Edit::Score { name, score },
            (Kind::List, true, _) => Edit::Insert { rank, name },
            (Kind::List | Kind::SortedSet, _, 0) => Edit::RemoveRange { start, end },
            (Kind::List, _, 1) => Edit::Replace { rank, name },
            (Kind::List, ..) => Edit::RemoveEqual { name, count },
            _ => Edit::Remove { name },
        }
    }
}
