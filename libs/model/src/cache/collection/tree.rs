//! A copy-on-write B+ tree of records, addressed by rank. Callers that keep it sorted can also search it.
//!
//! Invariants: all leaves are at one depth; only the root may be empty; a leaf above [`MAX_LEAF_BYTES`] has one record,
//! and no edit copies it. The shape is not observable, so replicas may differ in it.

mod bulk;

use std::{cmp::Ordering, ops::Range, sync::Arc};

pub(super) use self::bulk::Builder;
use super::leaf::{HEADER_BYTES, Leaf, Record};
use crate::collections::allocation::average_block;

/// Most records of a leaf: an edit moves half of them.
const MAX_LEAF_RECORDS: usize = 64;
/// Most bytes of a leaf with several records: an edit of a shared leaf copies them.
const MAX_LEAF_BYTES: usize = 4 << 10;
/// Most children of a branch: copying it touches the reference count of each.
const MAX_CHILDREN: usize = 16;

/// Memory of a leaf beside its records, with its share of the branches.
const LEAF_BYTES: u64 = 120;

/// About how many bytes of memory a tree of so many records takes, whose names and values have so many bytes. Replicas may
/// differ in its shape, so this assumes leaves that are three quarters full.
pub(super) fn memory(len: usize, bytes: usize) -> u64 {
    let by_len = len as u64 * LEAF_BYTES / (MAX_LEAF_RECORDS * 3 / 4) as u64;
    let by_bytes = bytes as u64 * LEAF_BYTES / (MAX_LEAF_BYTES * 3 / 4) as u64;
    let leaves = by_len.max(by_bytes).min(len as u64 * LEAF_BYTES);
    leaves + average_block((bytes + len * HEADER_BYTES) as u64)
}

/// A node with its totals, so that a search reads only the nodes on its path.
#[derive(Clone)]
pub(super) struct Tree {
    first_tag: u64,
    len: usize,
    bytes: usize,
    node: Node,
}

#[derive(Clone)]
enum Node {
    Leaf(Arc<Leaf>),
    Branch(Arc<Vec<Tree>>),
}

impl Default for Tree {
    fn default() -> Self {
        Self::of(Node::Leaf(Arc::default()))
    }
}

impl Tree {
    fn of(node: Node) -> Self {
        let mut tree = Self {
            first_tag: 0,
            len: 0,
            bytes: 0,
            node,
        };
        tree.recount();
        tree
    }

    /// The leaf must be within its bounds.
    pub(super) fn of_leaf(leaf: Leaf) -> Self {
        Self::of(Node::Leaf(Arc::new(leaf)))
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Of all names and values.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, rank: usize) -> Option<Record<'_>> {
        let (leaf, first) = self.leaf_at(rank)?;
        leaf.get(rank - first)
    }

    /// The records of those ranks that exist.
    pub(super) fn range(&self, ranks: Range<usize>) -> Records<'_> {
        Records {
            tree: self,
            ranks: ranks.start..ranks.end.min(self.len),
            leaf: None,
        }
    }

    pub(super) fn iter(&self) -> Records<'_> {
        self.range(0..self.len)
    }

    /// In a sorted tree: how many records have a smaller tag, or this one and a name that `is_before`. Without a tag,
    /// only names count.
    pub(super) fn seek(&self, tag: Option<u64>, is_before: &impl Fn(&[u8]) -> bool) -> usize {
        let order = |other: u64| tag.map_or(Ordering::Equal, |tag| other.cmp(&tag));
        match &self.node {
            Node::Leaf(leaf) => leaf.partition_point(|other, name| {
                order(other).is_lt() || (order(other).is_eq() && is_before(name))
            }),
            Node::Branch(children) => {
                let begun = children.partition_point(|child| match order(child.first_tag) {
                    Ordering::Less => true,
                    Ordering::Equal => child.get(0).is_some_and(|first| is_before(first.name)),
                    Ordering::Greater => false,
                });
                let begun = children.get(..begun).and_then(<[Self]>::split_last);
                begun.map_or(0, |(last, whole)| {
                    whole.iter().map(Self::len).sum::<usize>() + last.seek(tag, is_before)
                })
            }
        }
    }

    /// In a sorted tree: the rank of a record, or where it belongs.
    pub(super) fn search(&self, tag: u64, name: &[u8]) -> Result<usize, usize> {
        let rank = self.seek(Some(tag), &|other| other < name);
        let found = self.get(rank).filter(|it| it.tag == tag && it.name == name);
        found.map(|_| rank).ok_or(rank)
    }

    /// Searches linearly, by tag and name.
    pub(super) fn position(&self, is_wanted: &impl Fn(u64, &[u8]) -> bool) -> Option<usize> {
        let mut rank = 0;
        while rank < self.len {
            let (leaf, _) = self.leaf_at(rank)?;
            if let Some(at) = leaf.position(is_wanted) {
                return Some(rank + at);
            }
            rank += leaf.len();
        }
        None
    }

    /// Replaces the record at `Ok(rank)`, or inserts one before `Err(rank)`.
    pub(super) fn put(&mut self, place: Result<usize, usize>, record: Record<'_>) {
        let (Ok(rank) | Err(rank)) = place;
        let replaced = usize::from(place.is_ok() && rank < self.len);
        if let Some(mut parts) = self.splice(rank.min(self.len), replaced, record) {
            merge(&mut parts, 0..MAX_CHILDREN);
            *self = Self::of(Node::Branch(Arc::new(parts)));
            self.collapse();
        }
    }

    pub(super) fn push(&mut self, record: Record<'_>) {
        self.put(Err(self.len), record);
    }

    /// Removes those ranks that exist. Subtrees within the range are dropped whole.
    pub(super) fn remove(&mut self, ranks: Range<usize>) {
        let ranks = ranks.start..ranks.end.min(self.len);
        if ranks.len() == self.len {
            *self = Self::default();
        } else if !ranks.is_empty() {
            self.remove_part(ranks);
            self.collapse();
        }
    }

    /// A copy that shares nothing.
    pub(super) fn deep_clone(&self) -> Self {
        Self::of(match &self.node {
            Node::Leaf(leaf) => Node::Leaf(Arc::new(Leaf::clone(leaf))),
            Node::Branch(children) => {
                Node::Branch(Arc::new(children.iter().map(Self::deep_clone).collect()))
            }
        })
    }

    /// The leaf that holds a rank, and the rank of its first record.
    fn leaf_at(&self, rank: usize) -> Option<(&Leaf, usize)> {
        let (mut tree, mut within) = (self, rank);
        loop {
            match &tree.node {
                Node::Leaf(leaf) => return Some((leaf, rank - within)),
                Node::Branch(children) => {
                    let (at, rest) = locate(children, within);
                    (tree, within) = (children.get(at)?, rest);
                }
            }
        }
    }

    /// Returns the nodes that take this one's place, if it had to be split.
    fn splice(&mut self, rank: usize, replaced: usize, record: Record<'_>) -> Option<Vec<Self>> {
        match &mut self.node {
            Node::Leaf(leaf) => {
                let old = leaf.get(rank).map_or(0, |old| old.bytes() * replaced);
                let bytes = self.bytes + record.bytes().saturating_sub(old);
                if !fits_leaf(self.len + 1 - replaced, bytes) {
                    return Some(split(leaf, rank..rank + replaced, record));
                }
                Arc::make_mut(leaf).splice(rank..rank + replaced, Some(record));
            }
            Node::Branch(children) => {
                let children = Arc::make_mut(children);
                let (at, within) = locate(children, rank);
                if let Some(parts) = children.get_mut(at)?.splice(within, replaced, record) {
                    let end = at + parts.len();
                    children.splice(at..=at, parts);
                    merge(children, at..end);
                }
                if children.len() > MAX_CHILDREN {
                    let halves = children.chunks(children.len().div_ceil(2));
                    let branch = |half: &[Self]| Self::of(Node::Branch(Arc::new(half.to_vec())));
                    return Some(halves.map(branch).collect());
                }
            }
        }
        self.recount();
        None
    }

    /// Removes some records, but not all.
    fn remove_part(&mut self, ranks: Range<usize>) {
        match &mut self.node {
            Node::Leaf(leaf) => Arc::make_mut(leaf).splice(ranks, None),
            Node::Branch(children) => {
                let children = Arc::make_mut(children);
                let (first, mut within) = locate(children, ranks.start);
                let (mut at, mut left) = (first, ranks.len());
                while left > 0
                    && let Some(child) = children.get_mut(at)
                {
                    let count = left.min(child.len - within);
                    if count == child.len {
                        children.remove(at);
                    } else {
                        child.remove_part(within..within + count);
                        at += 1;
                    }
                    (within, left) = (0, left - count);
                }
                merge(children, first..at);
            }
        }
        self.recount();
    }

    /// Appends the records of the next sibling, if they fit.
    fn absorb(&mut self, next: &Self) -> bool {
        match (&mut self.node, &next.node) {
            (Node::Leaf(leaf), Node::Leaf(other))
                if fits_leaf(self.len + next.len, self.bytes + next.bytes) =>
            {
                Arc::make_mut(leaf).append(other, 0..next.len);
            }
            (Node::Branch(children), Node::Branch(others))
                if children.len() + others.len() < MAX_CHILDREN =>
            {
                let (seam, children) = (children.len(), Arc::make_mut(children));
                children.extend_from_slice(others);
                merge(children, seam..seam);
            }
            _ => return false,
        }
        self.recount();
        true
    }

    fn collapse(&mut self) {
        while let Node::Branch(children) = &self.node
            && let [only] = children.as_slice()
        {
            *self = only.clone();
        }
    }

    fn recount(&mut self) {
        (self.first_tag, self.len, self.bytes) = match &self.node {
            Node::Leaf(leaf) => (leaf.get(0).map_or(0, |it| it.tag), leaf.len(), leaf.bytes()),
            Node::Branch(children) => (
                children.first().map_or(0, |child| child.first_tag),
                children.iter().map(Self::len).sum(),
                children.iter().map(Self::bytes).sum(),
            ),
        };
    }
}

const fn fits_leaf(records: usize, bytes: usize) -> bool {
    records <= MAX_LEAF_RECORDS && bytes <= MAX_LEAF_BYTES
}

/// The child that holds a rank, or else the last one, and the rank within it.
fn locate(children: &[Tree], mut rank: usize) -> (usize, usize) {
    let last = children.len().saturating_sub(1);
    for (at, child) in children.iter().take(last).enumerate() {
        if rank < child.len {
            return (at, rank);
        }
        rank -= child.len;
    }
    (last, rank)
}

/// Leaves for what precedes a range, for the record that replaces it, and for what follows.
fn split(leaf: &Arc<Leaf>, replaced: Range<usize>, record: Record<'_>) -> Vec<Tree> {
    let part = |range: Range<usize>| {
        if range.len() == leaf.len() {
            return Arc::clone(leaf);
        }
        let mut part = Leaf::default();
        part.append(leaf, range);
        Arc::new(part)
    };
    let mut single = Leaf::default();
    single.splice(0..0, Some(record));
    let (before, after) = (part(0..replaced.start), part(replaced.end..leaf.len()));
    let parts = [before, Arc::new(single), after].into_iter();
    let parts = parts.filter(|part| part.len() > 0);
    parts.map(|part| Tree::of(Node::Leaf(part))).collect()
}

/// Joins the changed children with each other and their neighbours where they fit, so that nodes stay half full on average.
fn merge(children: &mut Vec<Tree>, changed: Range<usize>) {
    for at in (changed.start.saturating_sub(1)..changed.end).rev() {
        if let Some([child, next]) = children.get_mut(at..at + 2)
            && child.absorb(next)
        {
            children.remove(at + 1);
        }
    }
}

/// Iterates in both directions, with one descent for each leaf.
pub(super) struct Records<'a> {
    tree: &'a Tree,
    ranks: Range<usize>,
    /// The leaf that was read last, and its first rank.
    leaf: Option<(&'a Leaf, usize)>,
}

impl<'a> Records<'a> {
    fn read(&mut self, rank: usize) -> Option<Record<'a>> {
        let read = |(leaf, first): (&'a Leaf, usize)| leaf.get(rank.checked_sub(first)?);
        self.leaf.and_then(read).or_else(|| {
            self.leaf = self.tree.leaf_at(rank);
            self.leaf.and_then(read)
        })
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Record<'a>;

    fn next(&mut self) -> Option<Record<'a>> {
        self.ranks.next().and_then(|rank| self.read(rank))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}

impl DoubleEndedIterator for Records<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.ranks.next_back().and_then(|rank| self.read(rank))
    }
}

impl ExactSizeIterator for Records<'_> {}
