//! Writing keys of any kind, for tools that bring data in.
//!
//! Invariant: a request that is sent twice adds no element twice.

use std::time::Duration;

use bytes::Bytes;
use lockstep_model::cache::id::Version;
use lockstep_proto::cache::v1::{self as wire, cache_service_client::CacheServiceClient};

use super::{
    Cache, CollectionKind, Element, StreamItem,
    entry::{from_wire, to_wire},
};
use crate::{client::Effect, error::RequestError, placement::Key};

/// A request may have 16 MiB, and an import should outlast an election.
const MIN_TIMEOUT: Duration = Duration::from_secs(45);

/// What an [`ImportedKey`] holds.
#[derive(Clone, Debug, PartialEq)]
pub enum ImportedValue {
    /// An ordinary value.
    String(Bytes),
    /// A collection, or a piece of one. As in Redis, a collection without elements is an absent key.
    Collection(CollectionKind, Vec<Element>),
}

/// The new content of a key. Build a large collection under a temporary key with a TTL, and rename it with its last piece.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ImportedKey {
    /// The key.
    pub key: Bytes,
    /// What it holds, unless it was made with [`Self::stream`].
    pub value: ImportedValue,
    /// How long it lives; `None`: for ever.
    pub ttl: Option<Duration>,
    /// Adds the elements to the collection instead of replacing it, if it has this version.
    pub append_to: Option<Version>,
    /// The key then takes the place of this one.
    pub rename_to: Option<Bytes>,
    stream: Option<Vec<StreamItem>>,
    field_ttls: Vec<(Bytes, Duration)>,
}

impl ImportedKey {
    /// Replaces a key.
    #[must_use]
    pub const fn new(key: Bytes, value: ImportedValue, ttl: Option<Duration>) -> Self {
        Self {
            key,
            value,
            ttl,
            append_to: None,
            rename_to: None,
            stream: None,
            field_ttls: Vec::new(),
        }
    }

    /// Replaces a key with a stream. Each item counts as an element.
    #[must_use]
    pub fn stream(key: Bytes, items: Vec<StreamItem>, ttl: Option<Duration>) -> Self {
        Self {
            stream: Some(items),
            ..Self::new(key, ImportedValue::String(Bytes::new()), ttl)
        }
    }

    /// Gives fields of a hash their TTLs, and changes nothing else. Each counts as an element. `None` without any.
    #[must_use]
    pub fn field_ttls(key: Bytes, field_ttls: Vec<(Bytes, Duration)>) -> Option<Self> {
        let hash = ImportedValue::Collection(CollectionKind::Hash, Vec::new());
        (!field_ttls.is_empty()).then(|| Self {
            field_ttls,
            ..Self::new(key, hash, None)
        })
    }

    fn into_wire(self) -> wire::ImportedKey {
        let (kind, value, elements) = match self.value {
            _ if self.stream.is_some() => (wire::ValueKind::Stream, Bytes::new(), Vec::new()),
            ImportedValue::String(value) => (wire::ValueKind::String, value, Vec::new()),
            ImportedValue::Collection(kind, elements) => (kind.to_wire(), Bytes::new(), elements),
        };
        let elements = elements.into_iter().map(|it| wire::Element {
            field: it.field,
            value: it.value,
            score: it.score,
        });
        let items = self.stream.into_iter().flatten();
        // At least 1, because 0 means for ever.
        let millis = |ttl: Duration| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1);
        let field_ttls = self
            .field_ttls
            .into_iter()
            .map(|(field, ttl)| wire::FieldTtl {
                field,
                ttl_ms: millis(ttl),
            });
        wire::ImportedKey {
            field_ttls: field_ttls.collect(),
            key: self.key,
            kind: kind.into(),
            value,
            elements: elements.collect(),
            stream_items: items.map(StreamItem::into_wire).collect(),
            ttl_ms: self.ttl.map_or(0, millis),
            append_to: self.append_to.map(to_wire),
            rename_to: self.rename_to.unwrap_or_default(),
        }
    }
}

impl Cache {
    /// Writes up to 1,000 keys with up to 10,000 elements, all or none, and returns their versions. `None` if a key
    /// does not have the version `append_to`, which may be because an attempt whose answer was lost has changed it.
    ///
    /// # Errors
    /// If a key, value or TTL is too large, there are several keys in a namespace without `one_shard`, or the cluster
    /// does not answer.
    pub async fn import(
        &self,
        keys: Vec<ImportedKey>,
    ) -> Result<Option<Vec<Version>>, RequestError> {
        let request = wire::ImportKeysRequest {
            namespace: self.namespace.to_string(),
            keys: keys.into_iter().map(ImportedKey::into_wire).collect(),
        };
        let limit = self.client.request_timeout().max(MIN_TIMEOUT);
        let done = self
            .client
            .unary_for(
                limit,
                &Key::Any,
                Effect::Change,
                CacheServiceClient::import_keys,
                request,
            )
            .await?;
        let versions = done.versions.into_iter().map(Some).map(from_wire);
        Ok(done.committed.then(|| versions.collect()))
    }
}
