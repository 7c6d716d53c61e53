//! The sorted items of one node, searched without following a pointer to each key.
//!
//! A key's *head* is its next four bytes after the prefix that all keys of the page share. Heads lie side by side and sort
//! like their keys, so a search usually reads one key. Keys with equal heads cost a binary search, and no more.
//!
//! Invariant: all keys share their first `prefix` bytes, and the heads after the last item are `u32::MAX`.

use std::{cmp::Ordering, mem};

/// Most items of a page: their heads fill four cache lines.
pub(super) const CAPACITY: usize = 64;
/// Room for so many items is added at a time. Doubling would leave a third of it unused.
const GROWTH: usize = 8;
/// A page with room for more items than this shrinks. Above [`GROWTH`], so that one key cannot grow and shrink it by turns.
const MAX_SPARE: usize = 12;
/// The priority of an item that has none.
pub(crate) const NO_PRIORITY: u64 = u64::MAX;

/// An item that contains its key.
pub(crate) trait Keyed {
    fn key(&self) -> &[u8];

    /// Its place in a second order, the lowest first, or [`NO_PRIORITY`]. Pages are scanned for it, so it should lie in
    /// the item itself.
    fn priority(&self) -> u64;
}

#[derive(Clone, Debug)]
pub(super) struct Page<T> {
    items: Vec<T>,
    prefix: usize,
    heads: [u32; CAPACITY],
}

impl<T: Keyed> Page<T> {
    /// The items must be ascending. With [`CAPACITY`] or more, split the page before any other use.
    pub(super) fn new(items: Vec<T>) -> Self {
        let (prefix, mut heads) = (common_prefix(&items), [u32::MAX; CAPACITY]);
        for (slot, item) in heads.iter_mut().zip(&items) {
            *slot = head(item.key(), prefix);
        }
        Self {
            items,
            prefix,
            heads,
        }
    }

    pub(super) fn items(&self) -> &[T] {
        &self.items
    }

    /// The item's key must stay as it is.
    pub(super) fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        self.items.get_mut(at)
    }

    pub(super) fn first_key(&self) -> &[u8] {
        self.items.first().map(T::key).unwrap_or_default()
    }

    /// The lowest priority of its items.
    pub(super) fn lowest(&self) -> u64 {
        let priorities = self.items.iter().map(T::priority);
        priorities.min().unwrap_or(NO_PRIORITY)
    }

    #[cfg(test)]
    pub(super) const fn capacity(&self) -> usize {
        self.items.capacity()
    }

    /// The position of a key, or else where it belongs.
    #[inline]
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        self.search_from(key, self.rank(key))
    }

    /// Loads the heads into the CPU's cache.
    #[inline]
    pub(super) fn prefetch(&self) {
        let lines = self.heads.iter().step_by(16).chain(self.heads.last());
        std::hint::black_box(lines.fold(0, |all, head| all ^ head));
    }

    /// How many heads are below the key's.
    #[inline]
    pub(super) fn rank(&self, key: &[u8]) -> usize {
        let head = head(key, self.prefix);
        // Counting has no branches and is vectorized, which beats a binary search of this size.
        let below: u32 = self.heads.iter().map(|it| u32::from(*it < head)).sum();
        below as usize
    }

    /// As [`Self::search`], given the key's rank.
    #[inline]
    pub(super) fn search_from(&self, key: &[u8], below: usize) -> Result<usize, usize> {
        let head = head(key, self.prefix);
        let rest = self.items.get(below..).unwrap_or_default();
        let heads = self.heads.get(below..self.items.len()).unwrap_or_default();
        let ties = heads.iter().take_while(|it| **it == head).count();
        let ties = rest.get(..ties).unwrap_or_default();
        let at = match ties.binary_search_by(|item| item.key().cmp(key)) {
            Ok(at) => return Ok(below + at),
            Err(at) => below + at,
        };
        // Heads say nothing about a key that lacks the prefix.
        let prefix = self.first_key().get(..self.prefix).unwrap_or_default();
        Err(match key.get(..self.prefix).unwrap_or(key).cmp(prefix) {
            Ordering::Less => 0,
            Ordering::Equal => at,
            Ordering::Greater => self.items.len(),
        })
    }

    /// The position of the last item whose key is at most this one.
    #[inline]
    pub(super) fn floor(&self, key: &[u8]) -> Option<usize> {
        self.search(key).map_or_else(|at| at.checked_sub(1), Some)
    }

    /// As [`super::CowTree::update`]. Returns the item's old and new priority.
    pub(super) fn update(
        &mut self,
        key: &[u8],
        change: impl FnOnce(Option<&mut T>) -> Option<T>,
    ) -> (u64, u64) {
        let found = self.search(key);
        let (Ok(at) | Err(at)) = found;
        let mut old = self.items.get_mut(at).filter(|_| found.is_ok());
        let before = old.as_deref().map_or(NO_PRIORITY, T::priority);
        let new = change(old.as_deref_mut());
        let after = new.as_ref().map_or(NO_PRIORITY, T::priority);
        match (new, old) {
            (Some(new), Some(old)) => *old = new,
            (Some(new), None) => self.insert(at, new),
            (None, Some(_)) => drop(self.remove(at)),
            (None, None) => {}
        }
        (before, after)
    }

    pub(super) fn insert(&mut self, at: usize, item: T) {
        let len = self.items.len();
        if len == self.items.capacity() {
            self.items.reserve_exact(GROWTH - len % GROWTH);
        }
        self.heads.copy_within(at..len, at + 1);
        self.set_head(at, head(item.key(), self.prefix));
        self.items.insert(at, item);
        if (at == 0 || at == len) && common_prefix(&self.items) != self.prefix {
            *self = Self::new(mem::take(&mut self.items));
        }
    }

    pub(super) fn remove(&mut self, at: usize) -> T {
        self.heads.copy_within(at + 1.., at);
        self.set_head(CAPACITY - 1, u32::MAX);
        let item = self.items.remove(at);
        let len = self.items.len();
        if self.items.capacity() - len > MAX_SPARE {
            self.shrink_to((len + 1).next_multiple_of(GROWTH));
        }
        item
    }

    /// Moves the items to a new vector, because allocators do not shrink a block by half or less.
    fn shrink_to(&mut self, capacity: usize) {
        let mut items = Vec::with_capacity(capacity);
        items.append(&mut self.items);
        self.items = items;
    }

    fn set_head(&mut self, at: usize, head: u32) {
        if let Some(slot) = self.heads.get_mut(at) {
            *slot = head;
        }
    }

    /// Adds the items of the next page.
    pub(super) fn append(&mut self, mut next: Self) {
        self.items.reserve_exact(next.items.len());
        self.items.append(&mut next.items);
        *self = Self::new(mem::take(&mut self.items));
    }

    /// Splits off the upper half.
    pub(super) fn split(&mut self) -> Self {
        let half = self.items.len() / 2;
        let upper = self.items.split_off(half);
        self.shrink_to(half);
        *self = Self::new(mem::take(&mut self.items));
        Self::new(upper)
    }
}

fn common_prefix<T: Keyed>(sorted: &[T]) -> usize {
    let ends = sorted.first().zip(sorted.last());
    ends.map_or(0, |(first, last)| {
        let pairs = first.key().iter().zip(last.key());
        pairs.take_while(|(one, other)| one == other).count()
    })
}

/// Padded with zeros, so that a key's head is never above that of a greater key.
#[inline]
fn head(key: &[u8], prefix: usize) -> u32 {
    u32::from_be_bytes(match *key.get(prefix..).unwrap_or_default() {
        [a, b, c, d, ..] => [a, b, c, d],
        [a, b, c] => [a, b, c, 0],
        [a, b] => [a, b, 0, 0],
        [a] => [a, 0, 0, 0],
        [] => [0; 4],
    })
}
