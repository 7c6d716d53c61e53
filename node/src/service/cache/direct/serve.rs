//! Answers direct reads on the node of their home.
//!
//! Invariant: nothing here waits, so one read never delays the others of its stream.

use bytes::Bytes;
use lockstep_model::{
    ShardId,
    cache::{
        id::{CacheKey, NamespaceId},
        memory::{MAX_INLINE_BYTES, transact::MAX_KEYS_V3},
        view::Entry,
    },
    codec::encode_versioned,
    page::MAX_PAGE,
};
use lockstep_proto::raft::v1 as pb;

use super::{ScanPage, unpack};
use crate::service::cache::coherence::Cache;

/// Bytes of answers after which the other reads of a message are declined. A full message of the largest values fits.
const MAX_RESPONSE_BYTES: usize = 12 << 20;

/// Answers another node's message.
#[must_use]
pub fn serve(cache: &Cache, request: &pb::ReadCacheKeysRequest) -> pb::ReadCacheKeysResponse {
    let mut bytes = 0;
    let answers = request.reads.iter().map(|read| {
        let found = (bytes < MAX_RESPONSE_BYTES).then(|| answer(cache, read));
        let found = found.flatten().unwrap_or_default();
        bytes += found.len();
        Bytes::from(found)
    });
    pb::ReadCacheKeysResponse {
        answers: answers.collect(),
    }
}

fn answer(cache: &Cache, read: &pb::CacheRead) -> Option<Vec<u8>> {
    let (shard, namespace) = (ShardId(read.shard), NamespaceId(read.namespace_id));
    Some(match read.kind() {
        pb::CacheReadKind::Snapshot => {
            let names = unpack(&read.keys).filter(|names| names.len() <= MAX_KEYS_V3)?;
            encode_versioned(&cache.homes.get(shard)?.read_snapshot(namespace, &names)?)
        }
        pb::CacheReadKind::Key => {
            let key = CacheKey::long(namespace, &read.keys).ok()?;
            encode_versioned(&read_key(cache, shard, &key)?)
        }
        pb::CacheReadKind::Scan => encode_versioned(&scan(cache, read)?),
        pb::CacheReadKind::Unspecified => return None,
    })
}

/// Writes go to the home's node, so its own agent is the usual reason that a key may be dirty.
fn read_key(cache: &Cache, shard: ShardId, key: &CacheKey) -> Option<Entry> {
    let (home, namespace) = (cache.homes.get(shard)?, key.namespace());
    let Some(entry) = cache.agent.hit_entry(namespace, key.name()) else {
        return home.read_key(key);
    };
    if home.memory_unless_heavy(|memory| memory.evicts(namespace))? {
        cache.agent.note_use(namespace, key.name());
    }
    let bytes = entry.value.as_ref().map_or(0, |it| it.as_bytes().len());
    (bytes <= MAX_INLINE_BYTES).then_some(entry)
}

pub(super) fn scan(cache: &Cache, read: &pb::CacheRead) -> Option<ScanPage> {
    let (home, cursors) = (
        cache.homes.get(ShardId(read.shard))?,
        cache.programs.interpreter()?,
    );
    let (namespace, limit) = (
        NamespaceId(read.namespace_id),
        read.limit.clamp(1, MAX_PAGE),
    );
    // A lost cursor starts over, like 0.
    let after = cursors.find_cursor(namespace, read.cursor);
    let (keys, more) = home.read_page(namespace, &read.keys, after.as_deref(), limit as usize)?;
    let last = keys.last().filter(|_| more);
    let next = last.map_or(0, |(key, _)| cursors.save_cursor(namespace, key.name()));
    Some((next, keys))
}
