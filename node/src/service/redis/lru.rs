//! A small LRU cache, for scripts and cursors.
//!
//! Invariant: the weights of its entries add up to at most its capacity, or it has one entry.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
};

struct Slot<V> {
    value: V,
    weight: usize,
    used: u64,
}

pub(crate) struct Lru<K, V> {
    slots: HashMap<K, Slot<V>>,
    by_use: BTreeMap<u64, K>,
    uses: u64,
    weight: usize,
    capacity: usize,
}

impl<K: Copy + Eq + Hash, V: Clone> Lru<K, V> {
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            slots: HashMap::new(),
            by_use: BTreeMap::new(),
            uses: 0,
            weight: 0,
            capacity,
        }
    }

    pub(crate) fn get(&mut self, key: K) -> Option<V> {
        let slot = self.slots.get_mut(&key)?;
        self.uses += 1;
        self.by_use.remove(&slot.used);
        self.by_use.insert(self.uses, key);
        slot.used = self.uses;
        Some(slot.value.clone())
    }

    pub(crate) fn insert(&mut self, key: K, value: V, weight: usize) {
        self.remove(key);
        while self.weight + weight > self.capacity && self.remove_oldest() {}
        self.uses += 1;
        self.weight += weight;
        self.by_use.insert(self.uses, key);
        let used = self.uses;
        self.slots.insert(
            key,
            Slot {
                value,
                weight,
                used,
            },
        );
    }

    pub(crate) fn count(&self) -> usize {
        self.slots.len()
    }

    /// False if it was empty.
    pub(crate) fn remove_oldest(&mut self) -> bool {
        let oldest = self.by_use.values().next().copied();
        oldest.map(|key| self.remove(key)).is_some()
    }

    pub(crate) fn remove_if(&mut self, is_doomed: impl Fn(&K) -> bool) {
        let doomed: Vec<K> = self.slots.keys().copied().filter(is_doomed).collect();
        for key in doomed {
            self.remove(key);
        }
    }

    fn remove(&mut self, key: K) {
        if let Some(slot) = self.slots.remove(&key) {
            self.by_use.remove(&slot.used);
            self.weight -= slot.weight;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_make_room() {
        let mut lru = Lru::new(6);
        for key in [1, 2, 3, 3] {
            lru.insert(key, key, 2);
        }
        lru.get(1);
        lru.insert(4, 4, 3);
        assert_eq!(
            [1, 2, 3, 4].map(|key| lru.get(key)),
            [Some(1), None, None, Some(4)]
        );
    }
}
