//! Who has a key: its line on every node, and what its home knows of it.
//!
//! Invariant: looking changes nothing; each node's answer is of its own moment.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use futures::future::join_all;
use lockstep_model::{
    Answer, CacheAnswer, CacheQuery, NodeId, Query, ShardId,
    cache::{id::CacheKey, message::Mode},
    meta::NodeRecord,
};
use lockstep_proto::{cache::v1 as pb, raft::v2 as wire};
use tokio::time::timeout;

use super::convert;
use crate::{error::fault::Fault, service::context::NodeContext};

/// How long a node may take to say what it has; it is left out then.
const PATIENCE: Duration = Duration::from_secs(1);

/// Looks at a key everywhere.
///
/// # Errors
/// If its shard does not answer.
pub async fn inspect(
    context: &NodeContext,
    key: CacheKey,
    one_shard: bool,
) -> Result<pb::InspectResponse, Fault> {
    let directory = context.directory();
    let shard = directory.shard_of_cache_key(&key, one_shard);
    let get = Query::Cache(CacheQuery::Get { key: key.clone() });
    let Answer::Cache(CacheAnswer::Key(view)) = context.query(shard, get).await? else {
        return Ok(pb::InspectResponse::default());
    };
    let nodes = directory.nodes();
    let key = &key;
    let looks = nodes.iter().map(|node| async move {
        let seen = look(context, node, key).await?;
        Some((node, seen))
    });
    let seen: Vec<_> = join_all(looks).await.into_iter().flatten().collect();
    let holders = seen.iter().flat_map(|(_, seen)| &seen.holders);
    let holders: BTreeMap<u64, i32> = holders.map(|one| (one.node_id, one.state)).collect();
    let invalid = i32::from(pb::LineState::Invalid);
    let lines = seen.iter().map(|(node, seen)| pb::LineInfo {
        node: node.name.clone(),
        state: seen.state,
        version: seen.version,
        directory: holders.get(&node.node.0).copied().unwrap_or(invalid),
    });
    let home = directory
        .leader(shard)
        .and_then(|home| directory.node(home));
    Ok(pb::InspectResponse {
        shard: shard.0,
        home: home.map(|home| home.name).unwrap_or_default(),
        version: Some(convert::version(view.version)),
        has_value: view.has_value(),
        value_bytes: view.value_bytes(),
        lines: lines.collect(),
    })
}

async fn look(
    context: &NodeContext,
    node: &NodeRecord,
    key: &CacheKey,
) -> Option<wire::InspectCacheLineResponse> {
    if node.node == context.directory().me {
        return Some(look_here(context, key));
    }
    let peer = context.peers().get(node.node, &node.peer_address).ok()?;
    let request = wire::InspectCacheLineRequest {
        to: Some(context.peers().addressee(node.node, ShardId::META)),
        namespace_id: key.namespace().0,
        key: bytes::Bytes::copy_from_slice(key.name()),
    };
    let mut client = peer.client();
    let asked = client.inspect_cache_line(request);
    let answer = timeout(peer.liveness.timeout(PATIENCE), asked);
    let answer = answer.await.ok()?.ok()?;
    Some(answer.into_inner())
}

/// What this node has of a key.
#[must_use]
pub fn look_here(context: &NodeContext, key: &CacheKey) -> wire::InspectCacheLineResponse {
    let (state, version) = context.cache.agent.inspect(key);
    // Only the home of the key's shard knows of it.
    let homes = context.cache.homes.all().into_iter();
    let holders = homes.flat_map(|home| home.holders(key)).map(|holder| {
        let state = match holder.mode {
            Mode::Shared => pb::LineState::Shared,
            Mode::Exclusive => pb::LineState::Exclusive,
        };
        let NodeId(node_id) = holder.agent.node;
        wire::CacheLineHolder {
            node_id,
            state: state.into(),
        }
    });
    wire::InspectCacheLineResponse {
        state: convert::state(state).into(),
        version: version.map(convert::version),
        holders: holders.collect(),
        redis_failure: super::redis::failure_here(context, key.namespace()),
    }
}

/// What this node has, and what it has done since it was started.
#[must_use]
pub fn activity(context: &NodeContext, counters_only: bool) -> pb::GetActivityResponse {
    let directory = context.directory();
    let node = directory.node(directory.me);
    let agent = &context.cache.agent;
    let holding = if counters_only {
        agent.holding_without_lines()
    } else {
        agent.holding()
    };
    let counts = &agent.counts;
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let lines = [
        (pb::LineState::Modified, holding.modified),
        (pb::LineState::Exclusive, holding.exclusive),
        (pb::LineState::Shared, holding.shared),
        (pb::LineState::Invalid, holding.invalid),
    ];
    let lines = lines.map(|(state, keys)| pb::LineCount {
        state: state.into(),
        keys,
    });
    pb::GetActivityResponse {
        node: node.map(|node| node.name).unwrap_or_default(),
        hits: holding.hits_exclusive
            + holding.hits_shared
            + count(&counts.home_hits)
            + count(&counts.replica_hits),
        misses: count(&counts.misses),
        writes: count(&counts.writes),
        write_backs: count(&counts.write_backs),
        recalls: count(&counts.recalls),
        evictions: count(&counts.evictions),
        lines: if counters_only {
            Vec::new()
        } else {
            lines.to_vec()
        },
        bytes: holding.bytes,
        dirty_bytes: holding.dirty_bytes,
    }
}
