//! The two forms of a collection in memory, and what they have in common: records in the order of their ranks.
//!
//! Invariant: the form is not observable, so replicas may differ in it.

use std::{cmp::Ordering, ops::Range, sync::Arc};

use super::{
    Lookup, Trees,
    leaf::{Leaf, Record},
    name_tag,
    packed::{Packed, Sections},
    tree::{self, Tree},
};
use crate::cache::id::Kind;

/// A collection begins packed, and becomes a tree when it outgrows that. Its row packs it again if it has shrunk.
#[derive(Clone)]
pub(super) enum Form {
    /// Its lookup is [`Lookup::Linear`].
    Packed(Packed),
    Trees(Arc<Trees>),
}

impl Form {
    #[inline]
    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::Packed(packed) => packed.kind(),
            Self::Trees(trees) => trees.kind,
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Packed(packed) => packed.sections().len(),
            Self::Trees(trees) => trees.elements.len(),
        }
    }

    /// Of all names and values.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Packed(packed) => packed.sections().bytes(),
            Self::Trees(trees) => trees.elements.bytes(),
        }
    }

    pub(super) fn is_linear(&self) -> bool {
        match self {
            Self::Packed(_) => true,
            Self::Trees(trees) => matches!(trees.lookup, Lookup::Linear),
        }
    }

    /// The tree of a [`Lookup::Index`].
    pub(super) fn index(&self) -> Option<&Tree> {
        if let Self::Trees(trees) = self
            && let Lookup::Index(index) = &trees.lookup
        {
            return Some(index.as_ref());
        }
        None
    }

    pub(super) fn get(&self, rank: usize) -> Option<Record<'_>> {
        match self {
            Self::Packed(packed) => packed.sections().get(rank),
            Self::Trees(trees) => trees.elements.get(rank),
        }
    }

    /// The records of those ranks that exist.
    pub(super) fn range(&self, ranks: Range<usize>) -> Records<'_> {
        match self {
            Self::Packed(packed) => {
                let sections = packed.sections();
                Records::Packed(sections, ranks.start..ranks.end.min(sections.len()))
            }
            Self::Trees(trees) => Records::Tree(trees.elements.range(ranks)),
        }
    }

    pub(super) fn iter(&self) -> Records<'_> {
        self.range(0..usize::MAX)
    }

    /// As [`Tree::seek`], in a sorted set or a stream.
    pub(super) fn seek(&self, tag: Option<u64>, is_before: &impl Fn(&[u8]) -> bool) -> usize {
        match self {
            Self::Packed(packed) => packed.sections().partition_point(|record| {
                let order = tag.map_or(Ordering::Equal, |tag| record.tag.cmp(&tag));
                order.is_lt() || (order.is_eq() && is_before(record.name))
            }),
            Self::Trees(trees) => trees.elements.seek(tag, is_before),
        }
    }

    /// Its trees, unshared. A packed collection gets them now.
    pub(super) fn trees_mut(&mut self) -> &mut Trees {
        match self {
            Self::Trees(trees) => Arc::make_mut(trees),
            Self::Packed(_) => {
                *self = Self::Trees(Arc::new(self.unpacked()));
                self.trees_mut()
            }
        }
    }

    fn unpacked(&self) -> Trees {
        let kind = self.kind();
        let records = self.iter().map(|record| match kind {
            Kind::Hash | Kind::Set => Record {
                tag: name_tag(record.name),
                ..record
            },
            Kind::Bytes | Kind::SortedSet | Kind::List | Kind::Stream => record,
        });
        Trees {
            kind,
            elements: Tree::of_leaf(Leaf::of(records, self.bytes())),
            lookup: Lookup::Linear,
            ttls: None,
        }
    }
}

/// The iterator of [`Form::range`].
pub(super) enum Records<'a> {
    Packed(Sections<'a>, Range<usize>),
    Tree(tree::Records<'a>),
}

impl<'a> Iterator for Records<'a> {
    type Item = Record<'a>;

    #[inline]
    fn next(&mut self) -> Option<Record<'a>> {
        match self {
            Self::Packed(sections, ranks) => sections.get(ranks.next()?),
            Self::Tree(records) => records.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Self::Packed(_, ranks) => ranks.size_hint(),
            Self::Tree(records) => records.size_hint(),
        }
    }
}

impl DoubleEndedIterator for Records<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        match self {
            Self::Packed(sections, ranks) => sections.get(ranks.next_back()?),
            Self::Tree(records) => records.next_back(),
        }
    }
}

impl ExactSizeIterator for Records<'_> {}
