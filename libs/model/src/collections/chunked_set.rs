//! An ordered set of small values that takes little more memory than they do. A [`std::collections::BTreeSet`] leaves a
//! third of its nodes empty.
//!
//! Invariants: no chunk is empty; each is ascending, and holds the values from its key up to the next chunk's key.

use std::{collections::BTreeMap, ops::Bound};

/// Most values of a chunk: a change moves half of them. Few in tests of this crate, which reach them.
const MAX_CHUNK: usize = if cfg!(test) { 4 } else { 128 };

/// An ordered set that keeps its values in sorted chunks. The default of `T` must be its least value.
#[derive(Clone, Debug, Default)]
pub(crate) struct ChunkedSet<T> {
    chunks: BTreeMap<T, Vec<T>>,
}

impl<T: Copy + Ord + Default> ChunkedSet<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub(crate) fn insert(&mut self, value: T) {
        let Some((_, chunk)) = self.chunks.range_mut(..=value).next_back() else {
            self.chunks.insert(T::default(), vec![value]);
            return;
        };
        let Err(place) = chunk.binary_search(&value) else {
            return;
        };
        // Doubling would leave a quarter of the memory unused.
        if chunk.len() == chunk.capacity() {
            chunk.reserve_exact(chunk.len() / 8 + 1);
        }
        chunk.insert(place, value);
        if chunk.len() > MAX_CHUNK {
            let upper = chunk.split_off(MAX_CHUNK / 2);
            shrink(chunk);
            if let Some(&first) = upper.first() {
                self.chunks.insert(first, upper);
            }
        }
    }

    pub(crate) fn remove(&mut self, value: T) {
        let Some((&key, chunk)) = self.chunks.range_mut(..=value).next_back() else {
            return;
        };
        if let Ok(place) = chunk.binary_search(&value) {
            chunk.remove(place);
        }
        if chunk.is_empty() {
            self.chunks.remove(&key);
        } else {
            shrink(chunk);
        }
    }

    /// The least value that is not less than this one.
    pub(crate) fn at_or_after(&self, value: T) -> Option<T> {
        let own = self.chunks.range(..=value).next_back();
        let found = own.and_then(|(_, chunk)| chunk.get(chunk.partition_point(|it| *it < value)));
        let later = (Bound::Excluded(value), Bound::Unbounded);
        found
            .or_else(|| self.chunks.range(later).next()?.1.first())
            .copied()
    }

    /// The greatest value that is less than this one.
    pub(crate) fn before(&self, value: T) -> Option<T> {
        self.chunks.range(..value).rev().find_map(|(_, chunk)| {
            let place = chunk.partition_point(|it| *it < value).checked_sub(1)?;
            chunk.get(place).copied()
        })
    }
}

/// Frees the spare room of a vector, if that is a quarter of what it holds. It copies the vector, because allocators
/// keep a block that is resized to half of its size or more.
pub(crate) fn shrink<T: Clone>(values: &mut Vec<T>) {
    if values.capacity() > values.len() + values.len() / 4 + 1 {
        *values = Vec::from(values.as_slice());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::queue::seed;

    #[test]
    fn it_answers_as_a_tree_does() {
        let changes = vec((any::<bool>(), 0..40_u8), 1..200);
        seed::check(100, &changes, |changes| {
            let (mut set, mut tree) = (ChunkedSet::default(), BTreeSet::new());
            let emptying = (0..40).map(|value| (false, value));
            for (is_in, value) in changes.into_iter().chain(emptying) {
                if is_in {
                    set.insert(value);
                    tree.insert(value);
                } else {
                    set.remove(value);
                    tree.remove(&value);
                }
                prop_assert_eq!(set.is_empty(), tree.is_empty());
                for value in 0..=40 {
                    prop_assert_eq!(set.at_or_after(value), tree.range(value..).next().copied());
                    prop_assert_eq!(set.before(value), tree.range(..value).next_back().copied());
                }
            }
            Ok(())
        });
    }
}
