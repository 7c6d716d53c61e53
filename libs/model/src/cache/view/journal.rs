//! The edits that a view has made to its collections, in one buffer.
//!
//! Invariant: each edit points to the one before it in the same collection. So a [`Lineage`] is a few words, which a
//! rename moves and an undo restores.

use std::{iter, ops::Range};

use crate::{
    cache::{
        collection::{Edit, Edits},
        store::commit::Origin,
    },
    codec::Encode as _,
};

/// How a replica gets to a collection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lineage {
    /// It names a slot of the view.
    pub(super) origin: Origin,
    /// Of all its edits.
    pub(super) bytes: usize,
    /// True for a hash that is stored as one value if it fits into one. No edit is logged then.
    pub(super) prefers_value: bool,
    /// So many fields of the origin had expired. They go before the first edit, and no undo brings them back.
    pub(super) expired: usize,
    last: Option<usize>,
}

impl Lineage {
    pub(super) const fn new(origin: Origin) -> Self {
        Self {
            origin,
            bytes: 0,
            prefers_value: false,
            expired: 0,
            last: None,
        }
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Journal {
    buffer: Vec<u8>,
    links: Vec<Link>,
}

#[derive(Debug)]
struct Link {
    previous: Option<usize>,
    bytes: Range<usize>,
}

impl Journal {
    pub(super) const fn len(&self) -> usize {
        self.links.len()
    }

    pub(super) fn push(&mut self, lineage: &mut Lineage, edit: Edit<'_>) {
        let start = self.buffer.len();
        edit.encode_into(&mut self.buffer);
        let bytes = start..self.buffer.len();
        lineage.bytes += bytes.len();
        let previous = lineage.last.replace(self.links.len());
        self.links.push(Link { previous, bytes });
    }

    pub(super) fn truncate(&mut self, len: usize) {
        self.links.truncate(len);
        let end = self.links.last().map_or(0, |link| link.bytes.end);
        self.buffer.truncate(end);
    }

    pub(super) fn edits(&self, lineage: Lineage) -> Edits {
        let link = |at: Option<usize>| self.links.get(at?);
        let links = iter::successors(link(lineage.last), |it| link(it.previous));
        let edits = links.filter_map(|link| self.buffer.get(link.bytes.clone()));
        let mut edits: Vec<&[u8]> = edits.collect();
        let mut first = Vec::new();
        if let count @ 1.. = lineage.expired {
            Edit::RemoveExpired { count }.encode_into(&mut first);
            edits.push(&first);
        }
        edits.reverse();
        Edits(edits.concat())
    }
}
