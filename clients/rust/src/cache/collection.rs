//! Reading the hashes, sets, sorted sets and lists that Redis clients write.
//!
//! Invariant: a page shows its collection at one moment.

use std::time::Duration;

use bytes::Bytes;
use lockstep_model::cache::id::Version;
use lockstep_proto::cache::v1::{self as wire, cache_service_client::CacheServiceClient};

use super::{Cache, entry::from_wire};
use crate::{error::RequestError, millis::millis};

/// What a key holds, if neither a string nor a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CollectionKind {
    /// Fields with values.
    Hash,
    /// Distinct members.
    Set,
    /// Distinct members, ordered by their scores.
    SortedSet,
    /// Items in order.
    List,
}

impl CollectionKind {
    /// As Redis's `TYPE` names it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Hash => "hash",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::List => "list",
        }
    }

    const fn from_wire(kind: wire::ValueKind) -> Option<Self> {
        match kind {
            wire::ValueKind::Unspecified | wire::ValueKind::String | wire::ValueKind::Stream => {
                None
            }
            wire::ValueKind::Hash => Some(Self::Hash),
            wire::ValueKind::Set => Some(Self::Set),
            wire::ValueKind::SortedSet => Some(Self::SortedSet),
            wire::ValueKind::List => Some(Self::List),
        }
    }

    pub(super) const fn to_wire(self) -> wire::ValueKind {
        match self {
            Self::Hash => wire::ValueKind::Hash,
            Self::Set => wire::ValueKind::Set,
            Self::SortedSet => wire::ValueKind::SortedSet,
            Self::List => wire::ValueKind::List,
        }
    }
}

/// A collection as a scan or a watch shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CollectionInfo {
    /// What it is.
    pub kind: CollectionKind,
    /// How many elements it has; `None` for a hash that is stored on disk.
    pub length: Option<u64>,
}

/// As [`CollectionInfo`], for any kind of collection, streams included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CollectionSummary {
    /// As Redis's `TYPE` names it.
    pub kind: &'static str,
    /// How many elements or entries it has; `None` for a hash that is stored on disk.
    pub length: Option<u64>,
    pub(super) info: Option<CollectionInfo>,
}

impl CollectionSummary {
    pub(super) fn of(row: &wire::KeyValue) -> Option<Self> {
        if row.kind() == wire::ValueKind::Stream {
            return Some(Self {
                kind: "stream",
                length: Some(row.length),
                info: None,
            });
        }
        let kind = CollectionKind::from_wire(row.kind())?;
        let length = (row.length > 0).then_some(row.length);
        Some(Self {
            kind: kind.as_str(),
            length,
            info: Some(CollectionInfo { kind, length }),
        })
    }
}

/// One element of a collection.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Element {
    /// Only in a hash: the field's name.
    pub field: Bytes,
    /// The field's value, the member, or the list's item.
    pub value: Bytes,
    /// Only in a sorted set.
    pub score: f64,
}

/// What [`Cache::elements`] finds.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct CollectionPage {
    /// What the collection is.
    pub kind: CollectionKind,
    /// How many elements it has in all.
    pub length: u64,
    /// Of a list from its head, of a sorted set by ascending score.
    pub elements: Vec<Element>,
    /// Pages fit together as long as this is the same.
    pub version: Version,
    /// For how long it lives on; `None`: for ever.
    pub ttl: Option<Duration>,
}

impl Cache {
    /// A page of a collection: at most `page_size` elements (1 to 1,000) and 1 MiB, after the first `offset`. `None` if
    /// the key has no value.
    ///
    /// # Errors
    /// If the key holds a string or a stream ([`crate::Reason::WrongType`]), there is no such namespace, or the cluster
    /// does not answer.
    pub async fn elements(
        &self,
        key: impl AsRef<[u8]>,
        offset: u64,
        page_size: u32,
    ) -> Result<Option<CollectionPage>, RequestError> {
        let request = wire::GetElementsRequest {
            namespace: self.namespace.to_string(),
            key: Bytes::copy_from_slice(key.as_ref()),
            offset,
            page_size,
            accepts_stream: false,
        };
        let found = self.client.query(CacheServiceClient::get_elements, request);
        let found = found.await?;
        let Some(kind) = CollectionKind::from_wire(found.kind()) else {
            return Ok(None);
        };
        let elements = found.elements.into_iter().map(|it| Element {
            field: it.field,
            value: it.value,
            score: it.score,
        });
        Ok(Some(CollectionPage {
            kind,
            length: found.length,
            elements: elements.collect(),
            version: from_wire(found.version),
            ttl: (found.ttl_ms > 0).then(|| millis(found.ttl_ms)),
        }))
    }
}
