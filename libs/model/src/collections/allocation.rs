//! How many bytes the node's allocator, mimalloc, takes for blocks and for the standard collections.
//!
//! Invariant: a figure depends only on lengths and types, never on the order of changes, so all replicas agree on it. It
//! never falls when a length grows. The test program `estimates` compares the sums with what is really allocated.

use std::collections::BTreeMap;

/// The counts of an `Arc`, which lie before its value.
pub(crate) const ARC_BYTES: usize = 2 * size_of::<usize>();
/// Longest text that a `SmolStr` holds without an allocation.
const MAX_INLINE_TEXT_BYTES: usize = 23;
/// Largest block that has a size class. Of a larger one, only the pages in use take memory.
const MAX_CLASS_BYTES: usize = 512 << 10;
const PAGE_BYTES: usize = 4 << 10;
/// Most entries in a node of a `BTreeMap`.
const NODE_ENTRIES: usize = 11;

/// Of a block. Above 64 bytes, there are four size classes for each power of two.
pub(crate) const fn block(bytes: usize) -> u64 {
    let step = match bytes {
        0..=8 => 8,
        9..=64 => 16,
        65..=MAX_CLASS_BYTES => bytes.next_power_of_two() / 8,
        _ => PAGE_BYTES,
    };
    bytes.next_multiple_of(step) as u64
}

/// Of a block whose size is known only roughly: halfway between the best and the worst fit.
pub(crate) fn average_block(bytes: u64) -> u64 {
    bytes + (bytes / 8).max(8)
}

/// Of an `Arc` that holds so many bytes.
pub(crate) const fn shared(bytes: usize) -> u64 {
    block(ARC_BYTES + bytes)
}

/// Of a `SmolStr`, beside the value itself.
pub(crate) const fn small_text(text: &str) -> u64 {
    match text.len() > MAX_INLINE_TEXT_BYTES {
        true => shared(text.len()),
        false => 0,
    }
}

/// Of a `Vec` without spare capacity.
pub(crate) const fn list<T>(len: usize) -> u64 {
    block(len * size_of::<T>())
}

/// Of a `Vec` or a `VecDeque` that has grown one item at a time.
pub(crate) fn grown_list<T>(len: usize) -> u64 {
    match len {
        0 => 0,
        _ => list::<T>(len.next_power_of_two().max(4)),
    }
}

/// Of a leaf of a `BTreeMap`, and of a branch.
const fn nodes<K, V>() -> (u64, u64) {
    let leaf = size_of::<usize>() + 4 + NODE_ENTRIES * (size_of::<K>() + size_of::<V>());
    let children = (NODE_ENTRIES + 1) * size_of::<usize>();
    (block(leaf), block(leaf + children))
}

/// Of one entry of a large `BTreeMap`. Ascending keys leave 6 entries in a node, and random ones 7.5, so this takes 6.6.
/// One node in seven is a branch.
pub(crate) const fn entry<K, V>() -> u64 {
    let (leaf, branch) = nodes::<K, V>();
    (6 * leaf + branch) * 10 / (7 * 66)
}

/// Of a whole `BTreeMap`, or of a `BTreeSet` if `V` is `()`. One that was emptied needs [`free_if_empty`].
pub(crate) fn map<K, V>(len: usize) -> u64 {
    let (leaf, branch) = nodes::<K, V>();
    match len {
        0 => 0,
        1..=NODE_ENTRIES => leaf,
        _ => (len as u64 * entry::<K, V>()).max(2 * leaf + branch),
    }
}

/// A map keeps its root when its last entry is removed.
pub(crate) fn free_if_empty<K, V>(map: &mut BTreeMap<K, V>) {
    if map.is_empty() {
        *map = BTreeMap::new();
    }
}

/// Frees spare capacity. `shrink_to_fit` would not: mimalloc keeps a block that shrinks by half or less.
pub(crate) fn shrink<T: Copy>(items: &mut Vec<T>) {
    if list::<T>(items.len()) < list::<T>(items.capacity()) {
        *items = items.clone();
    }
}

/// A running sum of bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally(pub(crate) u64);

impl Tally {
    /// Something took `old` bytes, and takes `new` bytes now.
    pub(crate) const fn resize(&mut self, old: u64, new: u64) {
        self.0 = self.0.saturating_add(new).saturating_sub(old);
    }

    pub(crate) const fn add(&mut self, bytes: u64) {
        self.resize(0, bytes);
    }

    pub(crate) const fn subtract(&mut self, bytes: u64) {
        self.resize(bytes, 0);
    }
}
