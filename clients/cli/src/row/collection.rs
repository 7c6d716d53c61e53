//! Collections of the cache as JSON.
//!
//! Invariant: as in [`super::cache`].

use lockstep_client::{CollectionInfo, CollectionKind, CollectionPage};
use serde::Serialize;

use super::{cache::text, hex_unless_text, millis};

/// Part of a row of `cache scan` or `watch`.
#[derive(Debug, Serialize)]
pub(crate) struct Collection {
    kind: &'static str,
    /// Null for a hash that release 0.2.0 has written.
    length: Option<u64>,
}

/// `cache get` of a collection.
#[derive(Debug, Serialize)]
pub(crate) struct CacheCollection {
    key: String,
    kind: &'static str,
    length: u64,
    ttl_ms: Option<u64>,
    version: String,
    offset: u64,
    elements: Vec<Element>,
}

#[derive(Debug, Serialize)]
struct Element {
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    field_hex: Option<String>,
    value: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_hex: Option<String>,
    /// As text, because JSON has no infinity.
    #[serde(skip_serializing_if = "Option::is_none")]
    score: Option<String>,
}

/// The shortest form that reads back the same. `Display` would write 1e300 with all its zeros.
pub(crate) fn score(score: f64) -> String {
    format!("{score:?}").trim_end_matches(".0").to_owned()
}

impl From<CollectionInfo> for Collection {
    fn from(info: CollectionInfo) -> Self {
        Self {
            kind: info.kind.as_str(),
            length: info.length,
        }
    }
}

impl CacheCollection {
    pub(crate) fn new(key: &str, offset: u64, page: &CollectionPage) -> Self {
        let elements = page.elements.iter().map(|it| Element {
            field: (page.kind == CollectionKind::Hash).then(|| text(&it.field)),
            field_hex: hex_unless_text(&it.field),
            value: text(&it.value),
            value_hex: hex_unless_text(&it.value),
            score: (page.kind == CollectionKind::SortedSet).then(|| score(it.score)),
        });
        Self {
            key: key.to_owned(),
            kind: page.kind.as_str(),
            length: page.length,
            ttl_ms: page.ttl.map(millis),
            version: page.version.to_string(),
            offset,
            elements: elements.collect(),
        }
    }
}
