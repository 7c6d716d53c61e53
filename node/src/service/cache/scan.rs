//! Reading keys in the order of their bytes, over all shards.
//!
//! Invariant: what was acknowledged before a scan began is seen by it: it is committed, or else its owner commits it
//! first, unless that owner is lost or cut off. Each key is read by itself.

use std::{sync::Arc, time::Duration};

use futures::{
    StreamExt as _,
    future::join_all,
    stream::{self, BoxStream},
};
use lockstep_model::{
    Answer, CacheAnswer, CacheQuery, Millis, Query, ShardId, ShardTime,
    cache::{
        id::{CacheKey, Kind, MAX_KEY_BYTES, NamespaceId},
        store::{WritePolicy, query::KeyView},
    },
    meta::NamespaceRecord,
    page::MAX_PAGE_BYTES,
};
use lockstep_proto::{cache::v1 as pb, raft::v2 as wire};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{convert, definitions, elements::wire_kind};
use crate::{
    error::{fault::Fault, reason::Reason},
    process::memory::BufferCharge,
    service::context::NodeContext,
};

/// A row in its shard's answer and in the node's, without its name.
pub(super) const ROW_BYTES: usize = 2 * size_of::<Row>();
/// Small values that are read at once.
const READS_AT_ONCE: usize = 32;
/// How long a node that does not answer gets to commit a write that is due: far above a commit.
const COMMIT_TIME: Duration = Duration::from_secs(1);
/// The longest wait for such a node: the SDK gives up an attempt after a third of its ten seconds.
const MAX_WAIT: Duration = Duration::from_millis(2_500);
/// The wait for such a node where it has nothing to commit, as a rule.
const BRIEF_WAIT: Duration = Duration::from_millis(250);
/// How often a key is looked at again whose value was replaced while it was read.
const MAX_TRIES: usize = 10;
/// The first and the longest pause between two questions about a namespace that is being flushed.
const FLUSH_PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(100));

/// Reads a page.
///
/// # Errors
/// If the request is malformed, or a shard does not answer.
pub async fn scan(
    context: &Arc<NodeContext>,
    request: pb::ScanRequest,
) -> Result<pb::ScanResponse, Fault> {
    let limit = convert::page_size(request.page_size)?;
    check_prefix(&request.prefix)?;
    let record = definitions::current(context, &request.namespace).await?;
    let record = &record.record;
    if record.definition.redis.is_some() {
        let words = "is backed by a Redis, and only that has all keys: list them there, with redis-cli --scan";
        return Err(Fault::invalid("namespace", words));
    }
    let after = token(record.namespace, &request.page_token)?;
    match record.definition.write_policy {
        _ if after.is_some() => {}
        WritePolicy::BackLocal(delay) => write_back(context, record.namespace, delay).await?,
        // It may have been `back-local` until a moment ago, and still be for other nodes.
        WritePolicy::Back | WritePolicy::Through => {
            let limit = context.router.health.allow(BRIEF_WAIT, 3);
            let _silent_node =
                timeout(limit, write_back(context, record.namespace, Millis(0))).await;
        }
    }
    let query = Query::Cache(CacheQuery::Scan {
        namespace: record.namespace,
        prefix: request.prefix.to_vec(),
        after,
        limit,
    });
    let (page, _charge) = read(context, record, query, limit, request.keys_only).await?;
    let mut values = entries(context, &page.rows, request.keys_only);
    let (mut entries, mut bytes, mut last) = (Vec::new(), 0, None);
    let mut is_cut = false;
    let mut keys = page.rows.iter().map(|((key, _), _)| key);
    while let Some(entry) = values.next().await {
        let key = keys.next();
        if let Some(entry) = entry? {
            bytes += entry.key.len() + entry.value.len();
            if bytes > MAX_PAGE_BYTES && !entries.is_empty() {
                is_cut = true;
                break;
            }
            entries.push(entry);
        }
        last = key;
    }
    let last = last.filter(|_| page.more || is_cut);
    Ok(pb::ScanResponse {
        entries,
        next_page_token: last.map(|key| hex::encode(key.name())).unwrap_or_default(),
    })
}

pub(super) fn check_prefix(prefix: &[u8]) -> Result<(), Fault> {
    if prefix.len() > MAX_KEY_BYTES {
        let words = format!("must have at most {MAX_KEY_BYTES} bytes, as keys have");
        return Err(Fault::invalid("prefix", words));
    }
    Ok(())
}

/// A key with what it holds, and its shard and that shard's time.
pub(super) type Row = ((CacheKey, KeyView), (ShardId, ShardTime));

/// The shards that may have keys of a namespace.
pub(super) fn shards(context: &NodeContext, record: &NamespaceRecord) -> Vec<ShardId> {
    let directory = context.directory();
    match record.definition.one_shard {
        true => vec![directory.shard_of_namespace(record.namespace)],
        false => directory.data_shards().collect(),
    }
}

/// Asks a shard about the keys of a namespace, once that is not being flushed.
pub(super) async fn query_keys(
    context: &NodeContext,
    shard: ShardId,
    query: Query,
) -> Result<Answer, Fault> {
    let mut pause = FLUSH_PAUSES.0;
    loop {
        let answer = context.query(shard, query.clone()).await?;
        if !matches!(answer, Answer::Cache(CacheAnswer::Flushing)) {
            return Ok(answer);
        }
        sleep(pause).await;
        pause = FLUSH_PAUSES.1.min(pause * 2);
    }
}

/// What a key takes in memory until it is sent, without its value.
pub(super) fn row_bytes(key: &CacheKey) -> usize {
    ROW_BYTES + 2 * key.name().len()
}

/// The length of the value that clients get with a key.
pub(super) fn value_bytes(view: &KeyView) -> usize {
    match view.kind == Kind::Bytes {
        true => usize::try_from(view.value_bytes()).unwrap_or(usize::MAX),
        false => 0,
    }
}

/// The rows of a page. The charge covers them, and their values unless `keys_only`.
pub(super) async fn read(
    context: &NodeContext,
    record: &NamespaceRecord,
    query: Query,
    limit: u32,
    keys_only: bool,
) -> Result<(Merged, BufferCharge), Fault> {
    let shards = shards(context, record);
    let value_of = |view: &KeyView| if keys_only { 0 } else { value_bytes(view) };
    let page = || async {
        let mut page = merge(context, &shards, &query, limit).await?;
        page.cut(value_of);
        Ok(page)
    };
    let bytes_of = |page: &Merged| {
        let rows = page.rows.iter();
        rows.map(|((key, view), _)| row_bytes(key) + value_of(view))
            .sum()
    };
    let estimate = shards.len() * limit as usize * ROW_BYTES;
    let buffers = context.memory.buffers();
    buffers.fetch(estimate, page, bytes_of).await
}

async fn merge(
    context: &NodeContext,
    shards: &[ShardId],
    query: &Query,
    limit: u32,
) -> Result<Merged, Fault> {
    let asked = shards.iter().copied().map(|shard| {
        let query = query.clone();
        async move { (shard, query_keys(context, shard, query).await) }
    });
    let mut all: Vec<Row> = Vec::new();
    // Beyond the end of a shard's page, some of its keys are missing.
    let mut known_to: Option<CacheKey> = None;
    for (shard, answer) in join_all(asked).await {
        let Answer::Cache(CacheAnswer::Keys { now, keys }) = answer? else {
            continue;
        };
        if keys.len() == limit as usize
            && let Some((last, _)) = keys.last()
            && known_to.as_ref().is_none_or(|known| last < known)
        {
            known_to = Some(last.clone());
        }
        all.extend(keys.into_iter().map(|row| (row, (shard, now))));
    }
    all.sort_by(|((one, _), _), ((other, _), _)| one.cmp(other));
    let whole = all.len();
    all.retain(|((key, _), _)| known_to.as_ref().is_none_or(|known| key <= known));
    all.truncate(limit as usize);
    Ok(Merged {
        more: known_to.is_some() || all.len() < whole,
        rows: all,
    })
}

pub(super) struct Merged {
    pub(super) rows: Vec<Row>,
    pub(super) more: bool,
}

impl Merged {
    /// Keeps the rows that fit into a page with their values, and at least one.
    fn cut(&mut self, value_of: impl Fn(&KeyView) -> usize) {
        let mut bytes = 0;
        let beyond = self.rows.iter().position(|((key, view), _)| {
            bytes += key.name().len() + value_of(view);
            bytes > MAX_PAGE_BYTES
        });
        let kept = beyond.map_or(self.rows.len(), |at| at.max(1));
        self.more |= kept < self.rows.len();
        self.rows.truncate(kept);
        self.rows.shrink_to_fit();
    }
}

/// Each row's key as clients see it; none if it has no value any more.
pub(super) fn entries<'a>(
    context: &'a NodeContext,
    rows: &'a [Row],
    keys_only: bool,
) -> BoxStream<'a, Result<Option<pb::KeyValue>, Fault>> {
    let reads = stream::iter(rows).map(move |row| entry(context, row, keys_only));
    reads.buffered(reads_at_once(rows)).boxed()
}

async fn entry(
    context: &NodeContext,
    row: &Row,
    keys_only: bool,
) -> Result<Option<pb::KeyValue>, Fault> {
    let ((key, view), (shard, now)) = row;
    let (mut view, local) = (view.clone(), context.cache.homes.get(*shard));
    for _ in 0..MAX_TRIES {
        let mut patches = None;
        if view.patched_length.is_some() && !keys_only {
            let get = Query::Cache(CacheQuery::GetPatched { key: key.clone() });
            let answer = context.query(*shard, get).await?;
            let Answer::Cache(CacheAnswer::Patched(present, found)) = answer else {
                continue;
            };
            (view, patches) = (present, found);
        }
        let is_expired = view.expires.is_some_and(|at| at <= *now);
        if is_expired || !view.has_value() {
            return Ok(None);
        }
        let is_collection = view.kind != Kind::Bytes;
        let value = match view.body.filter(|_| !keys_only && !is_collection) {
            Some(body) => match local.as_ref().and_then(|it| it.inline_value(key, body)) {
                Some(value) => Some(convert::value(value)),
                None => Box::pin(context.read_body(*shard, &body)).await?,
            },
            None => Some(bytes::Bytes::new()),
        };
        if let Some(value) = value {
            return Ok(Some(pb::KeyValue {
                key: bytes::Bytes::copy_from_slice(key.name()),
                value: match patches {
                    Some(patches) => patches.apply(&value).into(),
                    None => value,
                },
                version: Some(convert::version(view.version)),
                ttl_ms: convert::left(view.expires, *now),
                value_bytes: view.value_bytes(),
                kind: wire_kind(view.kind).into(),
                length: view.collection.as_ref().map_or(0, |size| size.len),
                // Despite its name, it tells clients of any collection that the value is left out.
                is_hash: is_collection,
            }));
        }
        // It was replaced meanwhile.
        let get = Query::Cache(CacheQuery::Get { key: key.clone() });
        if let Answer::Cache(CacheAnswer::Key(present)) = context.query(*shard, get).await? {
            view = present;
        }
    }
    let words = "a value is replaced faster than it can be read: try again";
    Err(Fault::unavailable(Reason::Overloaded, words))
}

/// Has all agents commit what they have acknowledged. One that does not answer does so by itself within the `delay`, or
/// has lost it.
pub(crate) async fn write_back(
    context: &Arc<NodeContext>,
    namespace: NamespaceId,
    delay: Millis,
) -> Result<(), Fault> {
    let committed = Instant::now() + (Duration::from_millis(delay.0) + COMMIT_TIME).min(MAX_WAIT);
    let directory = context.directory();
    let nodes = directory.nodes().into_iter();
    let others = nodes.filter(|node| node.node != directory.me);
    let told = others.map(|node| async move {
        let request = wire::WriteCacheBackRequest {
            to: Some(context.peers().addressee(node.node, ShardId::META)),
            namespace_id: namespace.0,
        };
        let Ok(peer) = context.peers().get(node.node, &node.peer_address) else {
            return false;
        };
        peer.client().write_cache_back(request).await.is_ok()
    });
    context.cache.agent.write_back(Some(namespace)).await?;
    if join_all(told).await.contains(&false) {
        sleep_until(committed).await;
    }
    Ok(())
}

/// How many of these values are read at once: a page's worth, so that a slow client pins little.
fn reads_at_once(rows: &[Row]) -> usize {
    let lengths = rows.iter().filter_map(|((_, view), _)| view.body.as_ref());
    let largest = lengths.map(|body| body.length as usize).max().unwrap_or(0);
    (MAX_PAGE_BYTES / largest.max(1)).clamp(1, READS_AT_ONCE)
}

/// The last key of the page before.
fn token(namespace: NamespaceId, text: &str) -> Result<Option<CacheKey>, Fault> {
    if text.is_empty() {
        return Ok(None);
    }
    let bad = || Fault::invalid("page_token", "must be one that an earlier answer has given");
    let key = CacheKey::long(namespace, &hex::decode(text).map_err(|_| bad())?);
    key.map(Some).map_err(|_| bad())
}
