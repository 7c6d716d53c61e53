//! Answers direct reads on the node of their home.
//!
//! Invariant: a message waits only for leaders without a lease, and its work is bounded. So on a quick cluster no read delays
//! another for long.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{StreamExt as _, future::join_all, stream::BoxStream};
use lockstep_model::{
    ShardId,
    cache::{
        id::{CacheKey, NamespaceId, Term},
        store::{MAX_INLINE_BYTES, transact::MAX_PLAIN_KEYS},
        view::Entry,
    },
    codec::encode_versioned,
    page::MAX_PAGE,
};
use lockstep_proto::raft::v2 as pb;
use tonic::{Status, Streaming};

use super::{ScanPage, unpack};
use crate::service::{
    cache::coherence::{Cache, home::ShardHome, read_streams::MAX_IN_FLIGHT},
    context::NodeContext,
    redis::{
        program::{Program, Step},
        reply::Protocol,
    },
};

/// Bytes of answers after which the other reads of a message are declined. A full message of the largest values fits.
const MAX_RESPONSE_BYTES: usize = 12 << 20;
/// The time after which a message's other commands are declined: they run on a worker of the runtime, and their size does not
/// bound their work.
const MAX_COMMANDS_TIME: Duration = Duration::from_millis(10);

/// Answers another node's messages, in their order.
pub fn serve(
    context: Arc<NodeContext>,
    requests: Streaming<pb::ReadCacheKeysRequest>,
) -> BoxStream<'static, Result<pb::ReadCacheKeysResponse, Status>> {
    let answers = requests.map(move |request| answer_all(Arc::clone(&context), request));
    answers.buffered(MAX_IN_FLIGHT).boxed()
}

async fn answer_all(
    context: Arc<NodeContext>,
    request: Result<pb::ReadCacheKeysRequest, Status>,
) -> Result<pb::ReadCacheKeysResponse, Status> {
    let reads = request?.reads;
    let shards: BTreeSet<u32> = reads.iter().map(|read| read.shard).collect();
    let mut confirming = Vec::with_capacity(shards.len());
    for shard in shards {
        confirming.push(confirm(&context.cache, shard));
    }
    let confirmed: BTreeMap<_, _> = join_all(confirming).await.into_iter().flatten().collect();
    let (mut bytes, began) = (0, Instant::now());
    let answers = reads.iter().map(|read| {
        let confirmed = confirmed.get(&read.shard).copied();
        let is_late =
            read.kind() == pb::CacheReadKind::Commands && began.elapsed() > MAX_COMMANDS_TIME;
        let has_room = bytes < MAX_RESPONSE_BYTES && !is_late;
        let found = has_room.then(|| answer(&context, read, confirmed));
        let found = found.flatten().unwrap_or_default();
        bytes += found.len();
        Bytes::from(found)
    });
    Ok(pb::ReadCacheKeysResponse {
        answers: answers.collect(),
    })
}

async fn confirm(cache: &Cache, shard: u32) -> Option<(u32, Term)> {
    let home = cache.homes.get(ShardId(shard))?;
    let term = home.confirm().await?;
    Some((shard, term))
}

fn answer(context: &NodeContext, read: &pb::CacheRead, confirmed: Option<Term>) -> Option<Vec<u8>> {
    let cache = &context.cache;
    let (shard, namespace) = (ShardId(read.shard), NamespaceId(read.namespace_id));
    Some(match read.kind() {
        pb::CacheReadKind::Snapshot => {
            let names = unpack(&read.keys).filter(|names| names.len() <= MAX_PLAIN_KEYS)?;
            let home = cache.homes.get(shard)?;
            encode_versioned(&home.read_snapshot(namespace, &names, confirmed)?)
        }
        pb::CacheReadKind::Key => {
            let key = CacheKey::long(namespace, &read.keys).ok()?;
            encode_versioned(&read_key(cache, shard, &key, confirmed)?)
        }
        pb::CacheReadKind::Scan => encode_versioned(&scan(context, read, confirmed)?),
        pb::CacheReadKind::Commands => {
            let (home, program) = (cache.homes.get(shard)?, Program::decode(&read.code, None)?);
            commands(
                context,
                (&home, namespace),
                &program.steps,
                program.protocol,
                confirmed,
            )?
        }
        pb::CacheReadKind::Unspecified => return None,
    })
}

pub(super) fn commands(
    context: &NodeContext,
    (home, namespace): (&Arc<ShardHome>, NamespaceId),
    steps: &[Step],
    protocol: Protocol,
    confirmed: Option<Term>,
) -> Option<Vec<u8>> {
    let names: Vec<&[u8]> = steps
        .iter()
        .flat_map(Step::keys)
        .map(|key| &key[..])
        .collect();
    if names.len() > MAX_PLAIN_KEYS {
        return None;
    }
    let mut view = home.read_view(namespace, &names, confirmed)?;
    context.redis.read(steps, protocol, &mut view)
}

/// Writes go to the home's node, so its own agent is the usual reason that a key may be dirty.
fn read_key(
    cache: &Cache,
    shard: ShardId,
    key: &CacheKey,
    confirmed: Option<Term>,
) -> Option<Entry> {
    let (home, namespace) = (cache.homes.get(shard)?, key.namespace());
    let Some(entry) = cache.agent.hit_entry(namespace, key.name()) else {
        return home.read_key(key, confirmed);
    };
    if home.store_unless_heavy(|store| store.evicts(namespace))? {
        cache.agent.note_use(namespace, key.name());
    }
    let bytes = entry.value.as_ref().map_or(0, |it| it.as_bytes().len());
    (bytes <= MAX_INLINE_BYTES).then_some(entry)
}

pub(super) fn scan(
    context: &NodeContext,
    read: &pb::CacheRead,
    confirmed: Option<Term>,
) -> Option<ScanPage> {
    let (home, cursors) = (
        context.cache.homes.get(ShardId(read.shard))?,
        &context.redis.cursors,
    );
    let (namespace, limit) = (
        NamespaceId(read.namespace_id),
        read.limit.clamp(1, MAX_PAGE),
    );
    // A lost cursor starts over, like 0.
    let after = cursors.find(namespace, read.cursor);
    let (prefix, after) = (&read.keys, after.as_deref());
    let (keys, more) = home.read_page(namespace, prefix, after, limit as usize, confirmed)?;
    let last = keys.last().filter(|_| more);
    let next = last.map_or(0, |(key, _)| cursors.save(namespace, key.name()));
    Some((next, keys))
}
