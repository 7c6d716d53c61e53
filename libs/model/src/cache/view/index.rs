//! Finds a view's slot by its key's name.
//!
//! A runner's keys come sorted, so most slots need no map: a table of hints finds them by hash, and a binary search finds
//! those that collide. Names that were chosen to collide therefore cost no more than a tree would.
//!
//! Invariant: the first `sorted` slots ascend, and `others` has exactly the rest.

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use xxhash_rust::xxh3::xxh3_64;

use super::Slot;
use crate::cache::id::CacheKey;

/// With so many, about one name in nine loses its hint to another.
const HINTS_PER_KEY: usize = 4;
/// Fewer keys are searched faster than a name is hashed.
const MIN_HINTED_KEYS: usize = 8;

/// The positions of a view's slots.
#[derive(Debug)]
pub(super) struct SlotIndex {
    sorted: usize,
    others: BTreeMap<Arc<[u8]>, usize>,
    /// Empty, or a power of two of them. Any may be wrong.
    hints: Vec<u32>,
}

impl SlotIndex {
    pub(super) fn with_capacity(keys: usize) -> Self {
        Self {
            sorted: 0,
            others: BTreeMap::new(),
            hints: match keys < MIN_HINTED_KEYS {
                true => Vec::new(),
                false => vec![0; (keys * HINTS_PER_KEY).next_power_of_two()],
            },
        }
    }

    pub(super) fn find(&self, slots: &[Slot], name: &[u8]) -> Option<usize> {
        if let Some(&at) = self.bucket(name).and_then(|it| self.hints.get(it))
            && slots
                .get(at as usize)
                .is_some_and(|it| it.key.name() == name)
        {
            return Some(at as usize);
        }
        let found = slots
            .get(..self.sorted)?
            .binary_search_by(|it| it.key.name().cmp(name));
        found.ok().or_else(|| self.others.get(name).copied())
    }

    /// Indexes the slot that is about to be appended. False if the key has one.
    pub(super) fn insert(&mut self, slots: &[Slot], key: &CacheKey) -> bool {
        let name = key.name();
        if self.others.is_empty() && slots.last().is_none_or(|last| last.key.name() < name) {
            self.sorted += 1;
        } else if self.find(slots, name).is_none() {
            self.others.insert(Arc::clone(&key.name), slots.len());
        } else {
            return false;
        }
        if let Some(hint) = self.bucket(name).and_then(|it| self.hints.get_mut(it)) {
            *hint = slots.len() as u32;
        }
        true
    }

    /// Keeps the first `len` slots.
    pub(super) fn truncate(&mut self, slots: &mut Vec<Slot>, len: usize) {
        self.sorted = self.sorted.min(len);
        for slot in slots.drain(len..) {
            self.others.remove(slot.key.name());
        }
    }

    /// The slots from a name on, up to the first name that is not `within`; in no particular order.
    pub(super) fn range<'a>(
        &self,
        slots: &'a [Slot],
        from: Bound<&[u8]>,
        within: impl Fn(&[u8]) -> bool,
    ) -> Vec<&'a Slot> {
        let sorted = slots.get(..self.sorted).unwrap_or_default();
        let first = sorted.partition_point(|slot| match from {
            Bound::Included(from) => slot.key.name() < from,
            Bound::Excluded(from) => slot.key.name() <= from,
            Bound::Unbounded => false,
        });
        let sorted = sorted
            .iter()
            .skip(first)
            .take_while(|it| within(it.key.name()));
        let others = self.others.range::<[u8], _>((from, Bound::Unbounded));
        let others = others.filter_map(|(_, at)| slots.get(*at));
        sorted
            .chain(others.take_while(|it| within(it.key.name())))
            .collect()
    }

    /// Sorts the slots, and returns a function from each one's old position to its new one.
    pub(super) fn sort(self, slots: &mut [Slot]) -> impl Fn(usize) -> usize + use<> {
        let mut moves: Vec<(usize, usize)> = Vec::new();
        if !self.others.is_empty() {
            let mut order: Vec<(&CacheKey, usize)> =
                slots.iter().map(|it| &it.key).zip(0..).collect();
            order.sort();
            moves.extend(order.into_iter().map(|(_, old)| old).zip(0_usize..));
            moves.sort_unstable();
            slots.sort_by(|one, other| one.key.cmp(&other.key));
        }
        move |old: usize| moves.get(old).map_or(old, |(_, new)| *new)
    }

    fn bucket(&self, name: &[u8]) -> Option<usize> {
        let mask = self.hints.len().checked_sub(1)?;
        Some(xxh3_64(name) as usize & mask)
    }
}

#[cfg(test)]
mod tests {
    use crate::cache::{
        id::CacheValue,
        view::{Entry, Undeclared, View},
    };

    #[test]
    fn keys_are_found_and_listed_in_whatever_order_they_came() {
        let name = |number: i64| format!("{number:04}").into_bytes();
        let entry = |number| Entry {
            value: Some(CacheValue::of_number(number)),
            ..Entry::default()
        };
        // The even ones ascend; then all descend, so half of these are duplicates.
        let numbers = (0..1_000).step_by(2).chain((0..1_000).rev());
        let mut view = View::detached(numbers.map(|it| (name(it), entry(it))).collect(), 0);
        for number in 0..1_000 {
            assert_eq!(view.get(&name(number)), Ok(entry(number)));
        }
        assert_eq!(view.get(&name(1_000)), Err(Undeclared));
        let listed = view.keys(b"05", Some(&name(550)), 1_000);
        let listed = listed.iter().map(|(key, _)| key.name().to_vec());
        assert!(listed.eq((551..600).map(name)));
    }
}
