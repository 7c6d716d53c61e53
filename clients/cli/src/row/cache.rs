//! Keys and namespaces of the cache as JSON.
//!
//! Invariant: as in [`super`]. Keys and values are text; where bytes are none, they follow in hexadecimal.

use lockstep_client::{
    CacheEntry, CacheEvent, CacheKeyInfo, CacheRow, CollectionSummary, Eviction, LineState,
    NamespaceDescription, NamespaceSettings, WritePolicy, Written,
};
use serde::Serialize;

use super::{collection::Collection, hex_unless_text, millis};

/// `cache get`.
#[derive(Debug, Serialize)]
pub(crate) struct CacheValue {
    pub(crate) key: String,
    /// As text: bytes that are none are replaced. Null if there is none.
    pub(crate) value: Option<String>,
    /// The bytes, only where they are no text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value_hex: Option<String>,
    pub(crate) version: Option<String>,
}

/// `cache put`, `del` and `touch`.
#[derive(Debug, Serialize)]
pub(crate) struct CacheWritten {
    pub(crate) key: String,
    /// False if nothing was changed.
    pub(crate) written: bool,
    /// The one that the key has now.
    pub(crate) version: String,
}

/// `cache incr`.
#[derive(Debug, Serialize)]
pub(crate) struct CacheCounted {
    pub(crate) key: String,
    pub(crate) value: i64,
}

/// `cache scan`.
#[derive(Debug, Serialize)]
pub(crate) struct CacheKeyList {
    pub(crate) keys: Vec<ScannedKey>,
    /// True if there are more than were asked for.
    pub(crate) truncated: bool,
}

/// One of `cache scan`.
#[derive(Debug, Serialize)]
pub(crate) struct ScannedKey {
    pub(crate) key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key_hex: Option<String>,
    /// Absent with `--keys`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value_hex: Option<String>,
    pub(crate) value_bytes: u64,
    /// Only of a collection, whose value is empty.
    #[serde(flatten)]
    pub(crate) collection: Option<Collection>,
    /// For how long the value lives on; null: for ever.
    pub(crate) ttl_ms: Option<u64>,
    pub(crate) version: String,
}

/// A line of `cache watch`.
#[derive(Debug, Serialize)]
pub(crate) struct CacheChange {
    /// `written`, `deleted` or `missed`.
    pub(crate) event: &'static str,
    /// Absent with `missed`.
    #[serde(flatten)]
    pub(crate) state: Option<CacheValue>,
    /// Only of a collection, whose value is empty.
    #[serde(flatten)]
    pub(crate) collection: Option<Collection>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key_hex: Option<String>,
}

/// `cache inspect`.
#[derive(Debug, Serialize)]
pub(crate) struct CacheKey {
    pub(crate) key: String,
    pub(crate) shard: u32,
    pub(crate) home: String,
    pub(crate) version: String,
    /// Null if there is no value.
    pub(crate) value_bytes: Option<u64>,
    pub(crate) lines: Vec<CacheLine>,
}

/// What one node has of a key.
#[derive(Debug, Serialize)]
pub(crate) struct CacheLine {
    pub(crate) node: String,
    pub(crate) state: &'static str,
    pub(crate) version: String,
    /// What the key's home believes.
    pub(crate) directory: &'static str,
}

/// A line of `cache top`.
#[derive(Debug, Serialize)]
pub(crate) struct CacheActivityList {
    pub(crate) nodes: Vec<CacheActivity>,
}

/// What a node's cache has done since the node was started, and what it has.
#[derive(Debug, Serialize)]
pub(crate) struct CacheActivity {
    pub(crate) node: String,
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    pub(crate) writes: u64,
    pub(crate) write_backs: u64,
    pub(crate) recalls: u64,
    pub(crate) evictions: u64,
    pub(crate) modified: u64,
    pub(crate) exclusive: u64,
    pub(crate) shared: u64,
    pub(crate) invalid: u64,
    pub(crate) bytes: u64,
    pub(crate) dirty_bytes: u64,
}

/// `cache ns ls`.
#[derive(Debug, Serialize)]
pub(crate) struct NamespaceList {
    pub(crate) namespaces: Vec<Namespace>,
    /// True if there are more than were asked for.
    pub(crate) truncated: bool,
}

/// `cache ns create`, `update` and `describe`, and one of `ls`.
#[derive(Debug, Serialize)]
pub(crate) struct Namespace {
    pub(crate) name: String,
    pub(crate) revision: u64,
    pub(crate) manager: Option<String>,
    pub(crate) settings: Settings,
    /// Only where it was looked at.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) keys: Option<u64>,
    /// Only where it was looked at.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bytes: Option<u64>,
    /// Whether its keys are spread over all shards. Only where it was looked at.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) spread: Option<bool>,
    /// Only where it was looked at, and there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) redis: Option<RedisState>,
}

/// How the cluster and the Redis behind a namespace get on.
#[derive(Debug, Serialize)]
pub(crate) struct RedisState {
    /// What Redis may lack.
    pub(crate) unsaved_keys: u64,
    pub(crate) unsaved_bytes: u64,
    /// Why it cannot be used; null if it can.
    pub(crate) reason: Option<String>,
    pub(crate) message: Option<String>,
}

/// The settings that [`NamespaceSettings`] lacks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NamespaceExtras {
    pub(crate) eviction: Eviction,
    pub(crate) one_shard: bool,
    pub(crate) deletion_protection: bool,
}

impl NamespaceExtras {
    pub(crate) const fn of(found: &NamespaceDescription) -> Self {
        Self {
            eviction: found.eviction,
            one_shard: found.one_shard,
            deletion_protection: found.deletion_protection,
        }
    }
}

/// Settings of a namespace.
#[derive(Debug, Serialize)]
pub(crate) struct Settings {
    pub(crate) write_policy: &'static str,
    /// Null unless writes are acknowledged before they are committed.
    pub(crate) write_back_delay_ms: Option<u64>,
    /// Null: for ever.
    pub(crate) default_ttl_ms: Option<u64>,
    pub(crate) max_value_bytes: u32,
    pub(crate) max_bytes: Option<u64>,
    /// `none` or `lru`.
    pub(crate) eviction: &'static str,
    pub(crate) near_cache: bool,
    pub(crate) require_encryption: bool,
    pub(crate) one_shard: bool,
    pub(crate) deletion_protection: bool,
    /// The URL of the Redis behind it.
    pub(crate) redis: Option<String>,
}

/// `cache ns rm`.
#[derive(Debug, Serialize)]
pub(crate) struct NamespaceRemoved {
    pub(crate) namespace: String,
    pub(crate) removed: bool,
}

/// A write policy as it is written everywhere.
pub(crate) const fn write_policy(policy: WritePolicy) -> &'static str {
    match policy {
        WritePolicy::Back => "back",
        WritePolicy::BackLocal { .. } => "back-local",
        WritePolicy::Through => "through",
        WritePolicy::Unspecified => "unspecified",
    }
}

/// A line's state as it is written everywhere.
pub(crate) const fn line_state(state: LineState) -> &'static str {
    match state {
        LineState::Modified => "modified",
        LineState::Exclusive => "exclusive",
        LineState::Shared => "shared",
        LineState::Invalid => "invalid",
    }
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl CacheChange {
    pub(crate) fn new(event: &CacheEvent, collection: Option<CollectionSummary>) -> Self {
        let (event, key, entry) = match event {
            CacheEvent::Written { key, entry } => ("written", Some(key), Some(entry)),
            CacheEvent::Deleted { key } => ("deleted", Some(key), None),
            CacheEvent::Missed => ("missed", None, None),
        };
        Self {
            event,
            collection: collection.map(Into::into),
            state: key.map(|key| CacheValue::new(&text(key), entry)),
            key_hex: key.and_then(|key| hex_unless_text(key)),
        }
    }
}

impl CacheValue {
    pub(crate) fn new(key: &str, found: Option<&CacheEntry>) -> Self {
        Self {
            key: key.to_owned(),
            value: found.map(|entry| text(&entry.value)),
            value_hex: found.and_then(|entry| hex_unless_text(&entry.value)),
            version: found.map(|entry| entry.version.to_string()),
        }
    }
}

impl CacheWritten {
    pub(crate) fn new(key: &str, written: Written) -> Self {
        Self {
            key: key.to_owned(),
            written: written.is_written(),
            version: written.version().to_string(),
        }
    }
}

impl From<&(CacheRow, Option<CollectionSummary>)> for ScannedKey {
    fn from((row, collection): &(CacheRow, Option<CollectionSummary>)) -> Self {
        Self {
            key: text(&row.key),
            key_hex: hex_unless_text(&row.key),
            value: row.value.as_deref().map(text),
            value_hex: row.value.as_deref().and_then(hex_unless_text),
            value_bytes: row.value_bytes,
            collection: collection.map(Into::into),
            ttl_ms: row.ttl.map(millis),
            version: row.version.to_string(),
        }
    }
}

impl CacheKey {
    pub(crate) fn new(key: &str, found: &CacheKeyInfo) -> Self {
        let lines = found.lines.iter().map(|line| CacheLine {
            node: line.node.clone(),
            state: line_state(line.state),
            version: line.version.to_string(),
            directory: line_state(line.directory),
        });
        Self {
            key: key.to_owned(),
            shard: found.shard.0,
            home: found.home.clone(),
            version: found.version.to_string(),
            value_bytes: found.value_bytes,
            lines: lines.collect(),
        }
    }
}

impl From<&lockstep_client::CacheActivity> for CacheActivity {
    fn from(of: &lockstep_client::CacheActivity) -> Self {
        Self {
            node: of.node.clone(),
            hits: of.hits,
            misses: of.misses,
            writes: of.writes,
            write_backs: of.write_backs,
            recalls: of.recalls,
            evictions: of.evictions,
            modified: of.modified,
            exclusive: of.exclusive,
            shared: of.shared,
            invalid: of.invalid,
            bytes: of.bytes,
            dirty_bytes: of.dirty_bytes,
        }
    }
}

impl Namespace {
    /// With what it holds.
    pub(crate) fn with_size(found: &NamespaceDescription) -> Self {
        let info = &found.info;
        Self {
            keys: Some(info.keys),
            bytes: Some(info.bytes),
            spread: Some(found.spread),
            redis: info.redis.as_ref().map(|status| {
                let failure = status.failure.as_ref();
                RedisState {
                    unsaved_keys: status.unsaved_keys,
                    unsaved_bytes: status.unsaved_bytes,
                    reason: failure.map(|(reason, _)| reason.as_str().to_owned()),
                    message: failure.map(|(_, words)| words.clone()),
                }
            }),
            ..Self::new(&info.namespace, NamespaceExtras::of(found))
        }
    }

    /// Without what it holds.
    pub(crate) fn new(namespace: &lockstep_client::Namespace, extras: NamespaceExtras) -> Self {
        Self {
            name: namespace.name.clone(),
            revision: namespace.revision,
            manager: namespace.manager.clone(),
            settings: Settings::new(&namespace.settings, extras),
            keys: None,
            bytes: None,
            spread: None,
            redis: None,
        }
    }
}

impl Settings {
    fn new(settings: &NamespaceSettings, extras: NamespaceExtras) -> Self {
        let delay = match settings.write_policy {
            WritePolicy::BackLocal { delay } => Some(millis(delay)),
            WritePolicy::Unspecified | WritePolicy::Back | WritePolicy::Through => None,
        };
        Self {
            write_policy: write_policy(settings.write_policy),
            write_back_delay_ms: delay,
            default_ttl_ms: settings.default_ttl.map(millis),
            max_value_bytes: settings.max_value_bytes,
            max_bytes: settings.max_bytes,
            eviction: extras.eviction.as_str(),
            near_cache: settings.near_cache,
            require_encryption: settings.require_encryption,
            one_shard: extras.one_shard,
            deletion_protection: extras.deletion_protection,
            redis: settings.redis.as_ref().map(|redis| redis.url.clone()),
        }
    }
}
