//! Finds items in the order of their priorities, without a second index.
//!
//! Each branch keeps the lowest priority below each of its children. A search follows those, and scans one page at each
//! level.
//!
//! Invariant: items come by ascending priority, and those of equal priority by key.

use std::{cmp::Reverse, collections::BinaryHeap};

use super::{CowTree, Keyed, NO_PRIORITY, Node};

impl<T: Keyed + Clone> CowTree<T> {
    /// None if no item has a priority.
    pub(crate) fn lowest_priority(&self) -> Option<u64> {
        (self.lowest != NO_PRIORITY).then_some(self.lowest)
    }

    /// The first item of the lowest priority.
    pub(crate) fn first_by_priority(&self) -> Option<&T> {
        let (mut node, lowest) = (&*self.root, self.lowest_priority()?);
        loop {
            match node {
                Node::Leaf(page) => return page.items().iter().find(|it| it.priority() == lowest),
                Node::Branch(page) => {
                    node = &page.items().iter().find(|it| it.lowest == lowest)?.node;
                }
            }
        }
    }

    /// The items of several trees whose priority is at most `most`. Among equal priorities, the trees' labels decide
    /// before the keys.
    pub(crate) fn by_priority<'a, L: Copy + Ord>(
        trees: impl Iterator<Item = (L, &'a Self)>,
        most: u64,
    ) -> ByPriority<'a, L, T>
    where
        T: 'a,
    {
        let mut items = ByPriority {
            most: most.min(NO_PRIORITY - 1),
            nodes: Vec::new(),
            heap: BinaryHeap::new(),
        };
        for (label, tree) in trees {
            items.enter(label, &tree.root);
        }
        items
    }
}

/// The iterator of [`CowTree::by_priority`].
pub(crate) struct ByPriority<'a, L, T> {
    most: u64,
    /// Those that it has entered.
    nodes: Vec<&'a Node<T>>,
    /// One candidate for each of them that has any left.
    heap: BinaryHeap<Reverse<Candidate<'a, L>>>,
}

/// An item or a child. A child sorts before everything below it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<'a, L> {
    priority: u64,
    label: L,
    key: &'a [u8],
    /// The position of its node in [`ByPriority::nodes`].
    node: usize,
    /// Its position in that node.
    at: usize,
}

impl<'a, L: Copy + Ord, T: Keyed> ByPriority<'a, L, T> {
    fn enter(&mut self, label: L, node: &'a Node<T>) {
        self.nodes.push(node);
        self.advance(label, self.nodes.len() - 1, None);
    }

    /// Adds a node's next candidate after a priority and a position.
    fn advance(&mut self, label: L, node: usize, after: Option<(u64, usize)>) {
        let next = match self.nodes.get(node).copied() {
            Some(Node::Leaf(page)) => next_after(page.items(), after, self.most),
            Some(Node::Branch(page)) => next_after(page.items(), after, self.most),
            None => None,
        };
        if let Some((priority, at, key)) = next {
            self.heap.push(Reverse(Candidate {
                priority,
                label,
                key,
                node,
                at,
            }));
        }
    }
}

fn next_after<T: Keyed>(
    items: &[T],
    after: Option<(u64, usize)>,
    most: u64,
) -> Option<(u64, usize, &[u8])> {
    let places = items.iter().map(T::priority).zip(0_usize..);
    let later = places.filter(|place| place.0 <= most && Some(*place) > after);
    let (priority, at) = later.min()?;
    Some((priority, at, items.get(at)?.key()))
}

impl<'a, L: Copy + Ord, T: Keyed> Iterator for ByPriority<'a, L, T> {
    type Item = (L, &'a T);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let Reverse(next) = self.heap.pop()?;
            self.advance(next.label, next.node, Some((next.priority, next.at)));
            match self.nodes.get(next.node).copied()? {
                Node::Leaf(page) => return Some((next.label, page.items().get(next.at)?)),
                Node::Branch(page) => self.enter(next.label, &page.items().get(next.at)?.node),
            }
        }
    }
}
