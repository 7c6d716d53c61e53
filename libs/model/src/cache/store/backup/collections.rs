//! Collections in a backup: cut into parts, because one may be far larger than a log entry. Each part holds the edits
//! that append its elements.
//!
//! Invariant: a part is loaded only onto all those before it, so no restored collection has a gap. The TTLs of a hash's
//! fields come in parts after all its elements, so that no field expires while more are appended.

use std::ops::Bound;

use super::MAX_KEYS;
use crate::{
    cache::{
        collection::{Collection, Edit, Edits},
        id::{CacheKey, Kind, NamespaceId, Version},
        store::{
            CacheStore, Place,
            row::{Row, Stored},
        },
    },
    codec::{Decode, DecodeError, Encode, Reader, fields},
    types::{body::NoBodies, id::ShardTime, page::MAX_PAGE_BYTES},
};

/// Most elements of a page: bounds how long loading it holds the shard.
const MAX_ELEMENTS: usize = 16_384;

/// Consecutive elements of a collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedPart {
    /// Its key.
    pub key: CacheKey,
    /// The key's version.
    pub version: Version,
    /// What it is.
    pub kind: Kind,
    /// When it expires.
    pub expires: Option<ShardTime>,
    /// How many edits earlier parts have.
    pub offset: usize,
    /// They append its elements, or else all set TTLs of fields.
    pub edits: Edits,
}

fields!(SavedPart {
    key,
    version,
    kind,
    expires,
    offset,
    edits
});

impl CacheStore {
    /// A page of a namespace's collections from a key and a rank on, and where the next begins. It ends with the element
    /// that takes it over [`MAX_PAGE_BYTES`]. The state must not change between pages.
    pub(crate) fn export_collections(
        &self,
        namespace: NamespaceId,
        from: Option<(CacheKey, usize)>,
    ) -> (Vec<SavedPart>, Option<(CacheKey, usize)>) {
        let (first, mut rank) = from.unwrap_or_else(|| (CacheKey::from_prefix(namespace, &[]), 0));
        let is_there = self.is_exported(namespace);
        let rows = self.rows.range(namespace, Bound::Included(first.name()));
        let rows = rows.take_while(|_| is_there);
        let (mut parts, mut bytes, mut count) = (Vec::new(), 0, 0);
        let is_full = |bytes, count| bytes >= MAX_PAGE_BYTES || count >= MAX_ELEMENTS;
        for (seen, row) in rows.enumerate() {
            if seen == MAX_KEYS || is_full(bytes, count) {
                return (parts, Some((row.key(namespace), 0)));
            }
            let collection = row.collection();
            while let Some(collection) = &collection
                && rank < collection.len() + collection.ttls().map_or(0, Collection::len)
            {
                if is_full(bytes, count) {
                    return (parts, Some((row.key(namespace), rank)));
                }
                let (kind, offset, mut edits) = (collection.kind(), rank, Edits::default());
                for edit in part_from(collection, offset) {
                    edits.push(edit);
                    (rank, count) = (rank + 1, count + 1);
                    if is_full(bytes + edits.bytes(), count) {
                        break;
                    }
                }
                bytes += row.name.len() + edits.bytes();
                parts.push(SavedPart {
                    key: row.key(namespace),
                    version: row.version,
                    kind,
                    expires: row.expires,
                    offset,
                    edits,
                });
            }
            rank = 0;
        }
        (parts, None)
    }

    /// As [`Self::can_import`].
    pub(crate) fn can_import_collections(&self, parts: &[SavedPart]) -> bool {
        parts.iter().all(|part| {
            self.namespaces.contains_key(&part.key.namespace()) && self.is_earlier(part.version)
        })
    }

    /// As [`Self::import`].
    pub(crate) fn import_collections(
        &mut self,
        place: Place,
        parts: Vec<SavedPart>,
        convert: impl Fn(ShardTime) -> ShardTime,
    ) {
        self.history.reach(place.index);
        for part in parts {
            if let Some(Edit::Expire { .. }) = part.edits.iter().next() {
                self.import_field_ttls(place, &part, &convert);
                continue;
            }
            let held = self.rows.get(&part.key).and_then(|row| row.collection());
            // Only its length is kept: the edits would have to copy a collection that is still shared.
            let held = held.map(|collection| collection.len());
            let expires = part.expires.map(&convert);
            let is_over = held.is_none() && expires.is_some_and(|at| at <= place.at);
            // The earlier parts may have expired or been evicted meanwhile.
            if is_over || held.unwrap_or(0) != part.offset {
                continue;
            }
            self.update_row(&part.key, &NoBodies, |row, garbage| {
                let start = row.value.take().and_then(Stored::into_collection);
                *row = Row {
                    version: part.version,
                    value: garbage.edit(place, start, part.kind, &part.edits),
                    expires,
                    remembered: None,
                };
            });
        }
    }

    /// Fields of earlier parts may have expired meanwhile, so the key keeps the version that it has.
    fn import_field_ttls(
        &mut self,
        place: Place,
        part: &SavedPart,
        convert: impl Fn(ShardTime) -> ShardTime,
    ) {
        let mut edits = Edits::default();
        for edit in part.edits.iter() {
            if let Edit::Expire { name, at } = edit {
                let at = at.map(&convert);
                edits.push(Edit::Expire { name, at });
            }
        }
        self.update_row(&part.key, &NoBodies, |row, garbage| {
            let hash = row.value.take_if(|it| matches!(it, Stored::Collection(..)));
            if let Some(hash) = hash.and_then(Stored::into_collection) {
                row.value = garbage.edit(place, Some(hash), part.kind, &edits);
            }
        });
    }
}

/// The edits that a part may have which begins at this offset.
fn part_from(collection: &Collection, offset: usize) -> Box<dyn Iterator<Item = Edit<'_>> + '_> {
    let (kind, len) = (collection.kind(), collection.len());
    match offset.checked_sub(len) {
        Some(skipped) => Box::new(collection.ttl_edits(skipped)),
        None => {
            let elements = (offset..).zip(collection.range(offset..len));
            Box::new(elements.map(move |(rank, element)| Edit::append(kind, rank, element)))
        }
    }
}
