//! Blocks of consecutive log entries, and which of them have changed. The collector
//! [counts](crate::storage::bodies::segment_use) only those again.
//!
//! Invariant: blocks sort like the keys in them, and every key of column family `log` is in one.

use std::collections::BTreeSet;

use super::log_entry::Key;
use crate::storage::database::{family::Family, op::Op};

/// A block has 4,096 indexes: reading their places takes about a millisecond.
const INDEX_BITS: u32 = 12;
/// Most ranges that are remembered. With more, everything counts as changed.
const MAX_RANGES: usize = 16_384;

/// A key's shard and the high bits of its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Block(u128);

impl Block {
    const FIRST: Self = Self(0);
    const LAST: Self = Self::of_key([0xff; 12]);

    /// Of a key, or of a bound of a range of keys.
    pub(crate) fn of(bound: &[u8]) -> Self {
        let mut key = Key::default();
        key.iter_mut().zip(bound).for_each(|(to, from)| *to = *from);
        Self::of_key(key)
    }

    const fn of_key([a, b, c, d, e, f, g, h, i, j, k, l]: Key) -> Self {
        let key = u128::from_be_bytes([0, 0, 0, 0, a, b, c, d, e, f, g, h, i, j, k, l]);
        Self(key >> INDEX_BITS)
    }

    /// The one after it, which may be beyond all keys.
    pub(crate) const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Its least key.
    pub(crate) fn start(self) -> Vec<u8> {
        if self > Self::LAST {
            return vec![0xff; size_of::<Key>() + 1];
        }
        let [_, _, _, _, key @ ..] = (self.0 << INDEX_BITS).to_be_bytes();
        key.into()
    }
}

/// Ranges of blocks, by their first and their last. They may overlap.
#[derive(Debug, Default)]
pub(crate) struct Changed(BTreeSet<(Block, Block)>);

impl Changed {
    /// Every block.
    pub(crate) fn all() -> Self {
        Self([(Block::FIRST, Block::LAST)].into())
    }

    /// Adds the blocks whose places a change may have changed.
    pub(crate) fn add(&mut self, op: &Op) {
        match op {
            Op::Put(Family::Log, key, _) => self.add_range(Block::of(key), Block::of(key)),
            Op::DeleteRange(Family::Log | Family::Place, from, to) => {
                self.add_range(Block::of(from), Block::of(to));
            }
            Op::Put(..) | Op::DeleteRange(..) => {}
        }
    }

    /// Adds these blocks and those between them.
    pub(crate) fn add_range(&mut self, first: Block, last: Block) {
        self.0.insert((first, last));
        if self.0.len() > MAX_RANGES {
            *self = Self::all();
        }
    }

    /// Adds all of another.
    pub(crate) fn merge(&mut self, other: Self) {
        for (first, last) in other.0 {
            self.add_range(first, last);
        }
    }

    /// Takes out the lowest range, together with all that overlap it.
    pub(crate) fn pop(&mut self) -> Option<(Block, Block)> {
        let (first, mut last) = self.0.pop_first()?;
        while let Some((_, end)) = self.0.first().filter(|(begin, _)| *begin <= last) {
            last = last.max(*end);
            self.0.pop_first();
        }
        Some((first, last))
    }
}
