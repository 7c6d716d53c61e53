//! A copy-on-write B+ tree of items with byte strings as keys.
//!
//! A clone takes constant time, and a change then copies only the nodes on its path. Unlike a hash table, the tree needs
//! no secret seed against chosen keys, never pauses to grow, and serves scans without a second index. Items can also be
//! found by their [`priority`].
//!
//! Invariants: a child's lower bound is at most its first key, and above all keys of the children before it. Leaves are
//! at one depth. Every node but the root has [`MIN_ITEMS`] or more, and none is full between two calls. Each
//! child, and the tree, knows the lowest priority of its items.

mod batch;
mod page;
mod priority;

use std::{ops::Bound, slice, sync::Arc};

use self::page::{CAPACITY, Page};
pub(crate) use self::page::{Keyed, NO_PRIORITY};

/// A node with fewer items is merged with a neighbour. Well below half, so that one key cannot split and merge by turns.
const MIN_ITEMS: usize = CAPACITY / 4;

/// A set of items, ordered by their keys.
#[derive(Clone, Debug)]
pub(crate) struct CowTree<T> {
    root: Arc<Node<T>>,
    lowest: u64,
}

#[derive(Clone, Debug)]
enum Node<T> {
    Leaf(Page<T>),
    Branch(Page<Child<T>>),
}

#[derive(Clone, Debug)]
struct Child<T> {
    lower: Arc<[u8]>,
    node: Arc<Node<T>>,
    /// The lowest priority of the items below it.
    lowest: u64,
}

impl<T> Keyed for Child<T> {
    fn key(&self) -> &[u8] {
        &self.lower
    }

    fn priority(&self) -> u64 {
        self.lowest
    }
}

impl<T: Keyed + Clone> Child<T> {
    fn new(node: Arc<Node<T>>) -> Self {
        let lower = match &*node {
            Node::Leaf(page) => page.first_key().into(),
            Node::Branch(page) => page.first_key().into(),
        };
        let lowest = node.lowest();
        Self {
            lower,
            node,
            lowest,
        }
    }
}

impl<T: Keyed> Default for CowTree<T> {
    fn default() -> Self {
        let root = Arc::new(Node::Leaf(Page::new(Vec::new())));
        let lowest = NO_PRIORITY;
        Self { root, lowest }
    }
}

impl<T: Keyed + Clone> CowTree<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.root.len() == 0
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&T> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(page) => return page.items().get(page.search(key).ok()?),
                Node::Branch(page) => node = &page.items().get(page.floor(key)?)?.node,
            }
        }
    }

    /// Inserts, replaces or removes an item in one descent. `change` gets the old item, which is dropped afterwards, and
    /// returns the new one, which must have this key.
    pub(crate) fn update(&mut self, key: &[u8], change: impl FnOnce(Option<&mut T>) -> Option<T>) {
        let root = Arc::make_mut(&mut self.root);
        let priorities = root.update(key, change);
        self.lowest = root.lowest_after(self.lowest, priorities);
        if let Some(right) = root.split_if_full() {
            let children = vec![Child::new(Arc::clone(&self.root)), right];
            self.root = Arc::new(Node::Branch(Page::new(children)));
        } else if let Node::Branch(page) = root
            && let [only] = page.items()
        {
            self.root = Arc::clone(&only.node);
        }
    }

    /// The items from a key on, ascending, a leaf at a time.
    pub(crate) fn leaves_from(&self, from: Bound<&[u8]>) -> Leaves<'_, T> {
        let (key, skipped): (&[u8], usize) = match from {
            Bound::Included(key) => (key, 0),
            Bound::Excluded(key) => (key, 1),
            Bound::Unbounded => (&[], 0),
        };
        let (mut first, mut path) = (None, Vec::new());
        let mut next = Some(&*self.root);
        while let Some(node) = next.take() {
            match node {
                Node::Leaf(page) => {
                    let at = page.search(key).map_or_else(|at| at, |at| at + skipped);
                    first = page.items().get(at..);
                }
                Node::Branch(page) => {
                    let mut children = page.items().iter();
                    let child = children.nth(page.floor(key).unwrap_or(0));
                    next = child.map(|child| &*child.node);
                    path.push(children);
                }
            }
        }
        Leaves { first, path }
    }

    /// Shows all items, ascending, a leaf at a time, and lets go of each node as soon as it is done with it. So a clone
    /// copies no node that was shown, and those that it has replaced are freed one by one.
    pub(crate) fn drain(self, mut see: impl FnMut(&[T])) {
        let mut ahead = vec![self.root];
        while let Some(node) = ahead.pop() {
            match &*node {
                Node::Leaf(page) => see(page.items()),
                Node::Branch(page) => {
                    let children = page.items().iter().rev();
                    ahead.extend(children.map(|child| Arc::clone(&child.node)));
                }
            }
        }
    }
}

impl<T: Keyed + Clone> Node<T> {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(page) => page.items().len(),
            Self::Branch(page) => page.items().len(),
        }
    }

    fn lowest(&self) -> u64 {
        match self {
            Self::Leaf(page) => page.lowest(),
            Self::Branch(page) => page.lowest(),
        }
    }

    /// As [`Self::lowest`], given what that was before one item's priority changed. It seldom has to scan the page.
    fn lowest_after(&self, lowest: u64, (old, new): (u64, u64)) -> u64 {
        if old == lowest && new > lowest {
            self.lowest()
        } else {
            lowest.min(new)
        }
    }

    /// May leave this node full or too small, for the caller to repair. Returns the item's old and new priority.
    fn update(
        &mut self,
        key: &[u8],
        change: impl FnOnce(Option<&mut T>) -> Option<T>,
    ) -> (u64, u64) {
        let page = match self {
            Self::Leaf(page) => return page.update(key, change),
            Self::Branch(page) => page,
        };
        let at = page.floor(key).unwrap_or_else(|| {
            let mut first = page.remove(0);
            first.lower = key.into();
            page.insert(0, first);
            0
        });
        let Some(child) = page.get_mut(at) else {
            return (NO_PRIORITY, NO_PRIORITY);
        };
        let node = Arc::make_mut(&mut child.node);
        let priorities = node.update(key, change);
        if let Some(right) = node.split_if_full() {
            child.lowest = node.lowest();
            page.insert(at + 1, right);
        } else if node.len() < MIN_ITEMS {
            Self::merge_children(page, at.saturating_sub(1));
        } else {
            child.lowest = node.lowest_after(child.lowest, priorities);
        }
        priorities
    }

    /// Merges the child at `at` with the next, or shares their items evenly if they are too many.
    fn merge_children(page: &mut Page<Child<T>>, at: usize) {
        let right = Arc::unwrap_or_clone(page.remove(at + 1).node);
        let Some(child) = page.get_mut(at) else {
            return;
        };
        let left = Arc::make_mut(&mut child.node);
        match (&mut *left, right) {
            (Self::Leaf(left), Self::Leaf(right)) => left.append(right),
            (Self::Branch(left), Self::Branch(right)) => left.append(right),
            // Siblings have the same height.
            (Self::Leaf(_), Self::Branch(_)) | (Self::Branch(_), Self::Leaf(_)) => {}
        }
        let right = left.split_if_full();
        child.lowest = left.lowest();
        if let Some(right) = right {
            page.insert(at + 1, right);
        }
    }

    fn split_if_full(&mut self) -> Option<Child<T>> {
        (self.len() >= CAPACITY).then(|| {
            Child::new(Arc::new(match self {
                Self::Leaf(page) => Self::Leaf(page.split()),
                Self::Branch(page) => Self::Branch(page.split()),
            }))
        })
    }
}

/// The iterator of [`CowTree::leaves_from`].
pub(crate) struct Leaves<'a, T> {
    first: Option<&'a [T]>,
    /// The children that are yet to be visited, at each level.
    path: Vec<slice::Iter<'a, Child<T>>>,
}

impl<'a, T: Keyed> Iterator for Leaves<'a, T> {
    type Item = &'a [T];

    fn next(&mut self) -> Option<&'a [T]> {
        if let Some(first) = self.first.take() {
            return Some(first);
        }
        loop {
            match self.path.last_mut()?.next().map(|child| &*child.node) {
                Some(Node::Leaf(page)) => return Some(page.items()),
                Some(Node::Branch(page)) => self.path.push(page.items().iter()),
                None => {
                    self.path.pop();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
