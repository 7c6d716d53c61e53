//! The rows of a shard: a tree for each namespace.
//!
//! A row's priority in its tree is the end of its TTL, so the trees are the index of TTLs too.
//!
//! Invariants: no row and no tree is empty. The encoding is that of a map from keys to rows, without inline values.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use super::{
    inline::{Inline, budgeted_bytes},
    packed::{PackedRow, RowRef, Tombstone},
    row::Row,
};
use crate::{
    cache::id::{CacheKey, NamespaceId, Version},
    codec::{Decode, DecodeError, Encode, Reader, Sink, put_count},
    collections::cow_tree::CowTree,
    types::{body::BodyRef, id::ShardTime},
};

/// A clone shares all rows.
#[derive(Clone, Debug, Default)]
pub(crate) struct RowTable {
    trees: BTreeMap<NamespaceId, CowTree<PackedRow>>,
    /// The first end of a TTL in each namespace that has one.
    deadlines: BTreeSet<(u64, NamespaceId)>,
    len: usize,
    inline_bytes: u64,
    /// Counts the clones.
    clones: Arc<()>,
    buffer: Vec<u8>,
}

impl RowTable {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn inline_bytes(&self) -> u64 {
        self.inline_bytes
    }

    /// True while a clone keeps replaced rows alive.
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.clones) > 1
    }

    #[inline]
    pub(super) fn find(&self, namespace: NamespaceId, name: &[u8]) -> Option<RowRef<'_>> {
        Some(self.trees.get(&namespace)?.get(name)?.read())
    }

    pub(super) fn get(&self, key: &CacheKey) -> Option<RowRef<'_>> {
        self.find(key.namespace(), key.name())
    }

    /// As [`Self::find`] for each, and faster.
    pub(super) fn find_all<'k>(
        &self,
        keys: impl Iterator<Item = (NamespaceId, &'k [u8])>,
    ) -> impl Iterator<Item = Option<RowRef<'_>>> {
        let lookups = keys.map(|(namespace, name)| (self.trees.get(&namespace), name));
        CowTree::get_all(lookups).map(|row| row.map(PackedRow::read))
    }

    pub(super) fn has_rows(&self, namespace: NamespaceId) -> bool {
        self.trees.contains_key(&namespace)
    }

    /// A namespace's rows from a name on.
    pub(super) fn range<'a>(
        &'a self,
        namespace: NamespaceId,
        from: Bound<&[u8]>,
    ) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
        let leaves = self.trees.get(&namespace).map(|it| it.leaves_from(from));
        let leaves = leaves.into_iter().flatten().enumerate();
        leaves.flat_map(|(nth, leaf)| {
            // Many callers want only the first row.
            if nth > 0 {
                PackedRow::prefetch(leaf);
            }
            leaf.iter().map(PackedRow::read)
        })
    }

    /// A namespace's rows that are greater than a key, which may be of another namespace.
    pub(super) fn after<'a>(
        &'a self,
        namespace: NamespaceId,
        after: Option<&CacheKey>,
    ) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
        let is_past = after.is_some_and(|key| key.namespace() > namespace);
        let after = after.filter(|key| key.namespace() == namespace);
        let from = after.map_or(Bound::Unbounded, |key| Bound::Excluded(key.name()));
        self.range(namespace, from).take_while(move |_| !is_past)
    }

    /// The rows of all namespaces after a key, ascending.
    pub(super) fn all_after<'a>(
        &'a self,
        after: Option<&'a CacheKey>,
    ) -> impl Iterator<Item = (NamespaceId, RowRef<'a>)> {
        let first = after.map(CacheKey::namespace).unwrap_or_default();
        let namespaces = self.trees.range(first..).map(|(id, _)| *id);
        namespaces.flat_map(move |id| self.after(id, after).map(move |row| (id, row)))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (NamespaceId, RowRef<'_>)> {
        self.all_after(None)
    }

    /// When the first TTL ends.
    pub(super) fn next_deadline(&self) -> Option<ShardTime> {
        self.deadlines.first().map(|(at, _)| ShardTime(*at))
    }

    /// The rows whose TTL has ended by a time: by that end, and then by key.
    pub(super) fn expired(
        &self,
        now: ShardTime,
    ) -> impl Iterator<Item = (NamespaceId, RowRef<'_>)> {
        let due = self
            .deadlines
            .iter()
            .take_while(move |(at, _)| *at <= now.0);
        let trees = due.filter_map(move |(_, id)| Some((*id, self.trees.get(id)?)));
        CowTree::by_priority(trees, now.0).map(|(id, row)| (id, row.read()))
    }

    /// Changes a key's row. A missing row starts empty, and one that ends empty is removed. `change` gets the copy of the
    /// key that indexes should share. Returns the tombstones that the row was, and is.
    pub(super) fn update(
        &mut self,
        key: &CacheKey,
        inline: Inline<'_>,
        change: impl FnOnce(&CacheKey, &mut Row),
    ) -> (Option<Tombstone>, Option<Tombstone>) {
        let (mut before, mut after) = (None, None);
        let namespace = key.namespace();
        let tree = self.trees.entry(namespace).or_default();
        let old_deadline = tree.lowest_priority();
        tree.update(key.name(), |old| {
            self.len -= usize::from(old.is_some());
            before = old.as_deref().and_then(PackedRow::tombstone);
            let (mut row, old_bytes, name) = old.map(PackedRow::take).unwrap_or_default();
            let shared_key = name.map(|name| CacheKey::from_shared(namespace, name));
            self.inline_bytes -= budgeted_bytes(old_bytes);
            let (key, old_body) = (shared_key.as_ref().unwrap_or(key), row.body());
            change(key, &mut row);
            if row.is_empty() {
                return None;
            }
            let bytes = inline.choose(&row, old_body, old_bytes);
            self.len += 1;
            self.inline_bytes += budgeted_bytes(bytes);
            let packed = PackedRow::new(key, row, bytes, &mut self.buffer);
            after = packed.tombstone();
            Some(packed)
        });
        let deadline = tree.lowest_priority();
        if deadline != old_deadline {
            if let Some(at) = old_deadline {
                self.deadlines.remove(&(at, namespace));
            }
            if let Some(at) = deadline {
                self.deadlines.insert((at, namespace));
            }
        }
        if tree.is_empty() {
            self.trees.remove(&namespace);
        }
        (before, after)
    }

    /// Appends its encoding, and shows the body of each row that has one. It [lets go](CowTree::drain) of the rows as it
    /// passes them.
    pub(crate) fn drain_into(self, out: &mut dyn Sink, mut see: impl FnMut(BodyRef)) {
        put_count(out, self.len);
        for (namespace, tree) in self.trees {
            tree.drain(|leaf| {
                PackedRow::prefetch(leaf);
                for row in leaf.iter().map(PackedRow::read) {
                    namespace.encode_into(out);
                    put_count(out, row.name.len());
                    out.extend_from_slice(row.name);
                    row.encode_row(out);
                    if let Some(body) = row.body {
                        see(body);
                    }
                }
            });
        }
    }
}

impl Encode for RowTable {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.clone().drain_into(out, |_| {});
    }
}

impl Decode for RowTable {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (mut table, mut last) = (Self::default(), None);
        for _ in 0..input.count()? {
            let key = CacheKey::decode_from(input)?;
            if last.as_ref() >= Some(&key) {
                return Err(DecodeError::NotAscending);
            }
            let row = Row::decode_from(input)?;
            if row.is_empty() || row.version == Version::NONE {
                let what = "a key that holds nothing";
                return Err(DecodeError::Inconsistent { what });
            }
            table.update(&key, Inline::Replace(None), |_, new| *new = row);
            last = Some(key);
        }
        Ok(table)
    }
}
