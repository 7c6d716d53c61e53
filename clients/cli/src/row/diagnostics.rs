//! `slow` and `top`.

use lockstep_client::{HotItem, ItemKind, LargeItem, Ranking, SlowLog, SlowRequest};
use serde::Serialize;

use super::{cache::text, unix_ms};

/// `slow`.
#[derive(Debug, Serialize)]
pub(crate) struct SlowList {
    pub(crate) scripts: Vec<SlowEntry>,
    pub(crate) requests: Vec<SlowEntry>,
    pub(crate) unanswered_nodes: Vec<String>,
}

/// One of `slow`. A text is empty if there is none, or the caller may not see it.
#[derive(Debug, Serialize)]
pub(crate) struct SlowEntry {
    pub(crate) at_ms: u64,
    pub(crate) duration_us: u64,
    pub(crate) operation: String,
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) key: String,
    pub(crate) count: u64,
    pub(crate) script: String,
    pub(crate) user: String,
    pub(crate) client_address: String,
    pub(crate) client_name: String,
    pub(crate) node: String,
}

/// `top`.
#[derive(Debug, Serialize)]
pub(crate) struct Top {
    pub(crate) hottest: Vec<Hot>,
    pub(crate) largest: Vec<Large>,
    pub(crate) unanswered_nodes: Vec<String>,
    /// True if something was left out, because of those nodes or for lack of time.
    pub(crate) partial: bool,
}

#[derive(Debug, Serialize)]
pub(crate) struct Hot {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) key: String,
    pub(crate) per_second: f64,
}

#[derive(Debug, Serialize)]
pub(crate) struct Large {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) key: String,
    pub(crate) count: u64,
    pub(crate) payload_bytes: u64,
    pub(crate) memory_bytes: u64,
}

const fn kind(kind: ItemKind) -> &'static str {
    match kind {
        ItemKind::Key => "key",
        ItemKind::Namespace => "namespace",
        ItemKind::Lock => "lock",
        ItemKind::Queue => "queue",
        ItemKind::Topic => "topic",
        ItemKind::User => "user",
        ItemKind::Tenant => "tenant",
        _ => "unknown",
    }
}

impl From<SlowLog> for SlowList {
    fn from(log: SlowLog) -> Self {
        Self {
            scripts: log.scripts.into_iter().map(SlowEntry::from).collect(),
            requests: log.requests.into_iter().map(SlowEntry::from).collect(),
            unanswered_nodes: log.unanswered_nodes,
        }
    }
}

impl From<SlowRequest> for SlowEntry {
    fn from(entry: SlowRequest) -> Self {
        Self {
            at_ms: unix_ms(entry.at),
            duration_us: u64::try_from(entry.duration.as_micros()).unwrap_or(u64::MAX),
            operation: entry.operation,
            kind: entry.kind.map_or("", kind),
            name: entry.name,
            key: text(&entry.key),
            count: entry.count,
            script: entry.script,
            user: entry.user,
            client_address: entry.client_address,
            client_name: entry.client_name,
            node: entry.node,
        }
    }
}

impl Top {
    pub(crate) fn new(hottest: Ranking<HotItem>, largest: Ranking<LargeItem>) -> Self {
        let mut unanswered_nodes = [hottest.unanswered_nodes, largest.unanswered_nodes].concat();
        unanswered_nodes.sort();
        unanswered_nodes.dedup();
        let hot = hottest.items.into_iter().map(|item| Hot {
            kind: kind(item.kind),
            name: item.name,
            key: text(&item.key),
            per_second: item.per_second,
        });
        let large = largest.items.into_iter().map(|item| Large {
            kind: kind(item.kind),
            name: item.name,
            key: text(&item.key),
            count: item.count,
            payload_bytes: item.payload_bytes,
            memory_bytes: item.memory_bytes,
        });
        Self {
            hottest: hot.collect(),
            largest: large.collect(),
            unanswered_nodes,
            partial: hottest.is_partial || largest.is_partial,
        }
    }
}
