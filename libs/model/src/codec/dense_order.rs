//! An order in which ascending keys fill the nodes of a `BTreeMap`.
//!
//! Inserted one after another, they leave each node half empty, so a restored state would take more memory than it did
//! before. Building the tree from a list fills its nodes, but needs that list beside the tree. So every third key waits
//! until its node has been split.
//!
//! Invariant: every item comes out once.

use std::collections::VecDeque;

/// Items that wait: they span several nodes.
const MAX_WAITING: usize = 16;

/// See the module.
pub(crate) struct DenseOrder<T> {
    waiting: VecDeque<T>,
    seen: usize,
}

impl<T> DenseOrder<T> {
    pub(crate) const fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            seen: 0,
        }
    }

    /// Takes the next item, and gives the one to insert now.
    pub(crate) fn push(&mut self, item: T) -> Option<T> {
        self.seen += 1;
        if !self.seen.is_multiple_of(3) {
            return Some(item);
        }
        self.waiting.push_back(item);
        match self.waiting.len() > MAX_WAITING {
            true => self.waiting.pop_front(),
            false => None,
        }
    }

    /// The items to insert last.
    pub(crate) fn finish(self) -> VecDeque<T> {
        self.waiting
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, ptr};

    use crate::codec::{Decode, DecodeError, Encode, Reader};

    /// How often a value does not lie beside the one before: about twice for each leaf.
    fn breaks(map: &BTreeMap<u64, u64>) -> usize {
        let places: Vec<_> = map.values().map(|it| ptr::from_ref(it).addr()).collect();
        let pairs = places.windows(2);
        pairs.filter(|it| it[1] != it[0] + size_of::<u64>()).count()
    }

    fn decode(entries: &[(u64, u64)]) -> Result<BTreeMap<u64, u64>, DecodeError> {
        let mut bytes: Vec<u8> = Vec::new();
        entries.encode_into(&mut bytes);
        Decode::decode_from(&mut Reader::new(&bytes))
    }

    #[test]
    fn a_large_map_is_decoded_into_fewer_nodes_than_ascending_keys_leave() {
        let mut entries: Vec<(u64, u64)> = (0..50_000).map(|key| (key, key + 1)).collect();
        let mut ascending = BTreeMap::new();
        for (key, value) in &entries {
            ascending.insert(*key, *value);
        }
        let decoded = decode(&entries).unwrap();
        assert_eq!(decoded, ascending);
        assert!(breaks(&decoded) < breaks(&ascending) * 4 / 5);

        entries[40_000].0 = 39_999;
        assert_eq!(decode(&entries), Err(DecodeError::NotAscending));
    }
}
