//! Asks what makes a cluster slow or full.
//!
//! Invariant: each answer is for the whole cluster, and has only the names that the caller may read.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lockstep_proto::diagnostics::v1::{
    self as pb, diagnostics_service_client::DiagnosticsServiceClient,
};

use super::{Client, Effect};
use crate::{config::ATTEMPTS_PER_TIMEOUT, error::RequestError, millis::millis, placement::Key};

/// How long one attempt to find the largest may take: nodes search their keys for up to 8 s.
const SCAN_TIMEOUT: Duration = Duration::from_secs(15);

/// What a name stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ItemKind {
    /// A key of the cache. The name is that of its namespace.
    Key,
    /// A namespace of the cache, or a Redis database.
    Namespace,
    /// A lock.
    Lock,
    /// A queue.
    Queue,
    /// A topic.
    Topic,
    /// A user.
    User,
    /// A tenant.
    Tenant,
}

/// The slow log of all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlowLog {
    /// Lua scripts, newest first, with the time of their run alone.
    pub scripts: Vec<SlowRequest>,
    /// Requests, newest first, without the wait that they have asked for.
    pub requests: Vec<SlowRequest>,
    /// The names of the nodes whose part is missing.
    pub unanswered_nodes: Vec<String>,
}

/// An entry of the slow log. A text is empty if there is none, or the caller may not see it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlowRequest {
    /// When it ended.
    pub at: SystemTime,
    /// How long it took.
    pub duration: Duration,
    /// A method such as `Publish`, or a Redis command in lower case.
    pub operation: String,
    /// None without a name.
    pub kind: Option<ItemKind>,
    /// Of its lock, queue, topic or namespace.
    pub name: String,
    /// The first 256 bytes of its first key.
    pub key: Vec<u8>,
    /// How many like requests were slow at the same time. This is the slowest of them.
    pub count: u64,
    /// A script's SHA-1. Of a request, that of a slow script that ran in its namespace meanwhile.
    pub script: String,
    /// Who sent it.
    pub user: String,
    /// From where.
    pub client_address: String,
    /// As set with Redis's `CLIENT SETNAME`.
    pub client_name: String,
    /// The name of the node that has logged it.
    pub node: String,
}

/// The first items of each kind.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Ranking<T> {
    /// By kind, and then in descending order.
    pub items: Vec<T>,
    /// The names of the nodes whose part is missing.
    pub unanswered_nodes: Vec<String>,
    /// True if something was left out, because of those nodes or for lack of time.
    pub is_partial: bool,
}

/// Something that is used often.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct HotItem {
    /// What `name` stands for.
    pub kind: ItemKind,
    /// Its name.
    pub name: String,
    /// The first 256 bytes of a key.
    pub key: Vec<u8>,
    /// Operations a second, estimated from a sample.
    pub per_second: f64,
}

/// Something that holds much.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LargeItem {
    /// What `name` stands for.
    pub kind: ItemKind,
    /// Its name.
    pub name: String,
    /// The first 256 bytes of a key.
    pub key: Vec<u8>,
    /// The elements of a key's collection, the keys of a namespace, the waiters of a lock, or the messages of a queue.
    pub count: u64,
    /// Of its values or messages, which may be on disk. 0 for a lock.
    pub payload_bytes: u64,
    /// An estimate for one copy. 0 for a key or a lock.
    pub memory_bytes: u64,
}

impl Client {
    /// The latest slow scripts and requests: `limit` of each, at most 1,000.
    ///
    /// # Errors
    /// If no node answers, or `limit` is too great.
    pub async fn slow_log(&self, limit: u32) -> Result<SlowLog, RequestError> {
        let request = pb::ListSlowRequestsRequest {
            limit,
            hide_keys: false,
        };
        let method = DiagnosticsServiceClient::list_slow_requests;
        let response = self.query(method, request).await?;
        Ok(SlowLog {
            scripts: response.scripts.into_iter().map(slow_request).collect(),
            requests: response.requests.into_iter().map(slow_request).collect(),
            unanswered_nodes: response.unanswered_nodes,
        })
    }

    /// The keys, namespaces, locks, queues, topics and users that were used most in the last 30 to 60 seconds: `limit` of
    /// each kind, at most 100.
    ///
    /// # Errors
    /// If no node answers, or `limit` is too great.
    pub async fn hottest(&self, limit: u32) -> Result<Ranking<HotItem>, RequestError> {
        let request = pb::ListHottestRequest {
            limit,
            hide_keys: false,
        };
        let method = DiagnosticsServiceClient::list_hottest;
        let response = self.query(method, request).await?;
        let items = response.items.into_iter().filter_map(|item| {
            Some(HotItem {
                kind: kind(item.kind())?,
                name: item.name,
                key: item.key,
                per_second: item.per_second,
            })
        });
        Ok(Ranking {
            items: items.collect(),
            is_partial: !response.unanswered_nodes.is_empty(),
            unanswered_nodes: response.unanswered_nodes,
        })
    }

    /// The largest keys, namespaces, locks, queues and tenants: `limit` of each kind, at most 100. The nodes look at every
    /// key, so this may take longer than the request timeout.
    ///
    /// # Errors
    /// If no node answers, or `limit` is too great.
    pub async fn largest(&self, limit: u32) -> Result<Ranking<LargeItem>, RequestError> {
        let request = pb::ListLargestRequest {
            limit,
            ..pb::ListLargestRequest::default()
        };
        let method = DiagnosticsServiceClient::list_largest;
        let time = self
            .request_timeout()
            .max(SCAN_TIMEOUT * ATTEMPTS_PER_TIMEOUT);
        let response = self
            .unary_for(time, &Key::Any, Effect::None, method, request)
            .await?;
        let items = response.items.into_iter().filter_map(|item| {
            Some(LargeItem {
                kind: kind(item.kind())?,
                name: item.name,
                key: item.key,
                count: item.count,
                payload_bytes: item.payload_bytes,
                memory_bytes: item.memory_bytes,
            })
        });
        Ok(Ranking {
            items: items.collect(),
            unanswered_nodes: response.unanswered_nodes,
            is_partial: response.partial,
        })
    }
}

const fn kind(kind: pb::Kind) -> Option<ItemKind> {
    Some(match kind {
        pb::Kind::Unspecified => return None,
        pb::Kind::Key => ItemKind::Key,
        pb::Kind::Namespace => ItemKind::Namespace,
        pb::Kind::Lock => ItemKind::Lock,
        pb::Kind::Queue => ItemKind::Queue,
        pb::Kind::Topic => ItemKind::Topic,
        pb::Kind::User => ItemKind::User,
        pb::Kind::Tenant => ItemKind::Tenant,
    })
}

fn slow_request(entry: pb::SlowRequest) -> SlowRequest {
    SlowRequest {
        at: UNIX_EPOCH + millis(entry.at_ms),
        duration: Duration::from_micros(entry.duration_us),
        kind: kind(entry.kind()),
        operation: entry.operation,
        name: entry.name,
        key: entry.key,
        count: entry.count,
        script: entry.script,
        user: entry.user,
        client_address: entry.client_address,
        client_name: entry.client_name,
        node: entry.node,
    }
}
