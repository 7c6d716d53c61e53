//! Reads a namespace for a backup, page by page, and loads it into the memory of another cluster.
//!
//! Invariants: values keep their versions, and later ones are greater. A deletion that the Redis behind the namespace
//! may lack is part of the backup.

mod collections;

use std::ops::Bound;

pub use collections::SavedPart;

use super::{
    CacheStore, Place, TERM_GAP,
    row::{Row, Stored, put_body, take_body},
};
use crate::{
    cache::id::{CacheKey, Kind, NamespaceId, Term, Version},
    codec::{Decode, DecodeError, Encode, Reader, Sink},
    types::{body::BodyRef, id::ShardTime, page::MAX_PAGE_BYTES},
};

/// Most keys that one page looks at: bounds how long it holds the shard.
const MAX_KEYS: usize = 4_096;

/// What a key held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedValue {
    /// The key.
    pub key: CacheKey,
    /// Its version.
    pub version: Version,
    /// Where the value was; none for a deletion that Redis may lack. Whoever reads it applies the key's patches, and corrects
    /// the length.
    pub body: Option<BodyRef>,
    /// The value's kind.
    pub kind: Kind,
    /// When the value expires.
    pub expires: Option<ShardTime>,
}

impl Encode for SavedValue {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.key.encode_into(out);
        self.version.encode_into(out);
        put_body(out, self.body, self.kind);
        self.expires.encode_into(out);
    }
}

impl Decode for SavedValue {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (key, version) = Decode::decode_from(input)?;
        let (body, kind) = take_body(input.byte()?, input)?;
        Ok(Self {
            key,
            version,
            body,
            kind,
            expires: Decode::decode_from(input)?,
        })
    }
}

impl CacheStore {
    /// True if a namespace requires encryption.
    pub(crate) fn requires_encryption(&self, namespace: NamespaceId) -> bool {
        let known = self.namespaces.get(&namespace);
        known.is_some_and(|known| known.definition.require_encryption)
    }

    /// The next page of a namespace, and where it ends unless it is the last. Keys and values have at most
    /// [`MAX_PAGE_BYTES`], unless there is only one.
    pub(crate) fn export(
        &self,
        namespace: NamespaceId,
        mut after: Option<CacheKey>,
    ) -> (Vec<SavedValue>, Option<CacheKey>) {
        let (mut values, mut bytes) = (Vec::new(), 0);
        for _ in 0..MAX_KEYS {
            let Some(key) = self.key_after(namespace, after.as_ref()) else {
                return (values, None);
            };
            let row = self.rows.get(&key);
            let body = row.and_then(|row| row.body);
            if body.is_some() || self.unsaved.contains_key(&key) {
                let length = row
                    .and_then(|row| row.value_bytes())
                    .filter(|_| body.is_some());
                bytes += key.name().len() + length.unwrap_or(0) as usize;
                if bytes > MAX_PAGE_BYTES && !values.is_empty() {
                    break;
                }
                values.push(SavedValue {
                    key: key.clone(),
                    version: row.map_or(Version::NONE, |row| row.version),
                    body,
                    kind: row.map_or(Kind::Bytes, |row| row.kind),
                    expires: row.and_then(|row| row.expires),
                });
            }
            after = Some(key);
        }
        (values, after)
    }

    /// False if a backup gets none of its keys. A flush that has begun is sure to end, so it counts as done.
    fn is_exported(&self, namespace: NamespaceId) -> bool {
        self.namespaces.contains_key(&namespace) && !self.is_flushing(namespace)
    }

    /// The next key that has a row or an unsaved change.
    fn key_after(&self, namespace: NamespaceId, after: Option<&CacheKey>) -> Option<CacheKey> {
        if !self.is_exported(namespace) {
            return None;
        }
        let first = CacheKey::from_prefix(namespace, &[]);
        let from = after.map_or(Bound::Included(&first), Bound::Excluded);
        let row = self.rows.after(namespace, after).next();
        let row = row.map(|row| row.key(namespace));
        let unsaved = self.unsaved.range_from(from).next().map(|(key, _)| key);
        let next = row.into_iter().chain(unsaved.cloned()).min();
        next.filter(|key| key.namespace() == namespace)
    }

    /// Counts terms above all those of a cluster that counted them from `terms_before`.
    pub(crate) fn continue_terms(&mut self, terms_before: Term) {
        let above = Term(terms_before.0.saturating_add(TERM_GAP));
        self.terms_before = self.terms_before.max(above);
    }

    /// True if their namespaces are known here, and their versions are of the earlier cluster.
    pub(crate) fn can_import(&self, values: &[SavedValue]) -> bool {
        values.iter().all(|value| {
            self.namespaces.contains_key(&value.key.namespace())
                && (self.is_earlier(value.version) || value.body.is_none())
        })
    }

    /// No home has term 0, which is that of a partial restore's keys.
    fn is_earlier(&self, version: Version) -> bool {
        version != Version::NONE && version.term < self.terms_before.max(Term(1))
    }

    /// Loads values that passed [`Self::can_import`]; `convert` turns their times into this shard's.
    pub(crate) fn import(
        &mut self,
        mut place: Place,
        values: Vec<SavedValue>,
        convert: impl Fn(ShardTime) -> ShardTime,
    ) {
        self.history.reach(place.index);
        for value in values {
            let expires = value.expires.map(&convert);
            let body = value.body.map(|body| BodyRef {
                index: place.index,
                ordinal: place.ordinal,
                length: body.length,
            });
            place.ordinal = place.ordinal.saturating_add(body.is_some().into());
            // Redis may be of another time, so it gets all that was written here once more. A value that was only read
            // from it has no write in its version.
            let is_written = body.is_none() || value.version.sequence > 0;
            let body = body.filter(|_| expires.is_none_or(|expires| expires > place.at));
            if is_written {
                self.change(&value.key, body.map_or(0, |body| body.length));
            }
            if let Some(body) = body {
                let row = Row {
                    version: value.version,
                    value: Some(Stored::in_log(body, value.kind)),
                    expires,
                    remembered: None,
                };
                self.replace(&value.key, row);
            }
        }
    }
}
