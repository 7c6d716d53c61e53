//! Looks up many keys side by side.
//!
//! One lookup waits for three cache misses in a row: the leaf, its item, and the item's key. Here a group of lookups takes
//! each step together, in a loop so short that the CPU overlaps their misses.
//!
//! Invariant: each result is that of [`CowTree::get`].

use std::{hint::black_box, iter};

use super::{CowTree, Keyed, Node};

/// About as many cache misses as a core keeps in flight.
const GROUP: usize = 16;

impl<T: Keyed + Clone> CowTree<T> {
    /// The item of each key in its tree, in order.
    pub(crate) fn get_all<'a, 'k>(
        mut lookups: impl Iterator<Item = (Option<&'a Self>, &'k [u8])>,
    ) -> impl Iterator<Item = Option<&'a T>>
    where
        T: 'a,
    {
        let groups = iter::from_fn(move || {
            let (mut group, mut len) = ([(None, &[][..]); GROUP], 0);
            for (slot, (tree, key)) in group.iter_mut().zip(&mut lookups) {
                *slot = (tree.map(|tree| &*tree.root), key);
                len += 1;
            }
            (len > 0).then(|| search(group).into_iter().take(len))
        });
        groups.flatten()
    }
}

fn search<'a, T: Keyed>(
    mut group: [(Option<&'a Node<T>>, &[u8]); GROUP],
) -> [Option<&'a T>; GROUP] {
    let mut has_branches = true;
    while has_branches {
        for (node, key) in &mut group {
            if let Some(Node::Branch(page)) = *node {
                let child = page.floor(key).and_then(|at| page.items().get(at));
                *node = child.map(|child| &*child.node);
            }
        }
        has_branches = false;
        for node in group.iter().filter_map(|(node, _)| *node) {
            match node {
                Node::Leaf(page) => page.prefetch(),
                Node::Branch(_) => has_branches = true,
            }
        }
    }
    let leaves = group.map(|(node, key)| match node? {
        Node::Leaf(page) => Some((page, key, page.rank(key))),
        Node::Branch(_) => None,
    });
    for (page, _, rank) in leaves.iter().flatten() {
        black_box(page.items().get(*rank).map(|item| item.key().len()));
    }
    leaves.map(|leaf| {
        let (page, key, rank) = leaf?;
        page.items().get(page.search_from(key, rank).ok()?)
    })
}
