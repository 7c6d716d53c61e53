//! Collections of the cache as JSON.
//!
//! Invariant: as in [`super::cache`].

use lockstep_client::{CollectionKind, CollectionPage, CollectionSummary, StreamPage};
use serde::Serialize;

use super::{cache::text, hex_unless_text, millis};

/// Part of a row of `cache scan` or `watch`.
#[derive(Debug, Serialize)]
pub(crate) struct Collection {
    kind: &'static str,
    /// Null for a hash that is stored on disk.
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

/// `cache get` of a stream.
#[derive(Debug, Serialize)]
pub(crate) struct CacheStream {
    key: String,
    kind: &'static str,
    length: u64,
    ttl_ms: Option<u64>,
    version: String,
    offset: u64,
    entries: Vec<Entry>,
}

#[derive(Debug, Serialize)]
struct Entry {
    id: String,
    fields: Vec<Element>,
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

impl From<CollectionSummary> for Collection {
    fn from(summary: CollectionSummary) -> Self {
        Self {
            kind: summary.kind,
            length: summary.length,
        }
    }
}

impl CacheStream {
    pub(crate) fn new(key: &str, offset: u64, page: &StreamPage) -> Self {
        let entries = page.entries.iter().map(|entry| {
            let fields = entry.fields.iter().map(|(field, value)| Element {
                field: Some(text(field)),
                field_hex: hex_unless_text(field),
                value: text(value),
                value_hex: hex_unless_text(value),
                score: None,
            });
            Entry {
                id: entry.id.clone(),
                fields: fields.collect(),
            }
        });
        Self {
            key: key.to_owned(),
            kind: "stream",
            length: page.length,
            ttl_ms: page.ttl.map(millis),
            version: page.version.to_string(),
            offset,
            entries: entries.collect(),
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
