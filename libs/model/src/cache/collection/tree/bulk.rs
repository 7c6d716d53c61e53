//! Builds and filters a tree a leaf at a time, which costs a fraction of a descent for each record.
//!
//! Invariant: the result keeps all invariants of a [`Tree`].

use std::{ops::Range, sync::Arc};

use super::{Leaf, MAX_CHILDREN, Node, Record, Tree, fits_leaf, merge};

/// Makes a tree of records, in the order in which they come.
#[derive(Default)]
pub(in crate::cache::collection) struct Builder {
    leaves: Vec<Tree>,
    /// The records of the next leaf. Its clone has no spare capacity.
    open: Leaf,
}

impl Builder {
    pub(in crate::cache::collection) fn push(&mut self, record: Record<'_>) {
        if !fits_leaf(self.open.len() + 1, self.open.bytes() + record.bytes()) {
            self.close_leaf();
        }
        self.open.push(record);
    }

    pub(in crate::cache::collection) fn finish(mut self) -> Tree {
        self.close_leaf();
        let mut level = self.leaves;
        while level.len() > 1 {
            let branch = |children: &[Tree]| Tree::of(Node::Branch(Arc::new(children.to_vec())));
            level = level.chunks(MAX_CHILDREN).map(branch).collect();
        }
        level.pop().unwrap_or_default()
    }

    fn close_leaf(&mut self) {
        if self.open.len() > 0 {
            self.leaves.push(Tree::of_leaf(self.open.clone()));
            self.open.clear();
        }
    }
}

impl Tree {
    /// Removes those records among some ranks that meet a condition. Leaves that lose none are not copied.
    pub(in crate::cache::collection) fn remove_where(
        &mut self,
        ranks: Range<usize>,
        is_removed: &impl Fn(Record<'_>) -> bool,
    ) {
        self.filter(ranks, is_removed, &mut Leaf::default());
        if self.len == 0 {
            *self = Self::default();
        }
        self.collapse();
    }

    /// May leave this node empty. `kept` is only a buffer.
    fn filter(
        &mut self,
        ranks: Range<usize>,
        is_removed: &impl Fn(Record<'_>) -> bool,
        kept: &mut Leaf,
    ) {
        match &mut self.node {
            Node::Leaf(leaf) => {
                let old: &Leaf = leaf;
                let goes = |at: usize| ranks.contains(&at) && old.get(at).is_some_and(is_removed);
                if !(0..old.len()).any(goes) {
                    return;
                }
                kept.clear();
                let staying = (0..old.len()).filter(|at| !goes(*at));
                for record in staying.filter_map(|at| old.get(at)) {
                    kept.push(record);
                }
                *leaf = Arc::new(kept.clone());
            }
            Node::Branch(children) => {
                let (children, mut first) = (Arc::make_mut(children), 0);
                children.retain_mut(|child| {
                    let own = ranks.start.saturating_sub(first)..ranks.end.saturating_sub(first);
                    first += child.len;
                    if own.start < own.end.min(child.len) {
                        child.filter(own, is_removed, kept);
                    }
                    child.len > 0
                });
                let all = 0..children.len();
                merge(children, all);
            }
        }
        self.recount();
    }
}
