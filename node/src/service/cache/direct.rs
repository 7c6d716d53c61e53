//! Direct reads: answered from a replica's applied state, without a line.
//!
//! `coherence/home/reads.rs` argues their safety. This module asks this node's replica, or else the home, where
//! `serve` answers.
//!
//! Invariant: a direct read never fails. It is answered or declined, and then its caller takes the way that handles errors.

mod serve;

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use lockstep_model::{
    ShardId,
    cache::{
        id::{CacheKey, Kind, NamespaceId},
        operation::{CallReply, Operation},
        view::Entry,
    },
    codec::decode_versioned,
};
use lockstep_proto::raft::v2 as pb;
use tokio::sync::oneshot;

pub use self::serve::serve;
use super::{
    coherence::{
        Cache,
        agent::{Asked, CallError, UnreadValue},
        counts::Counts,
        home::ShardHome,
        namespaces::Namespace,
        now,
        read_streams::ReadAnswer,
    },
    forward::remote_home,
};
use crate::service::{
    context::NodeContext,
    redis::{
        program::{Program, Step},
        reply::Protocol,
    },
};

/// Shorter than an election, so a home that hangs delays no read beyond its failover.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Round trips that a slow cluster gets on top of that: to connect, to the home, and to the home's followers.
const ANSWER_ROUNDS: u32 = 3;

/// The cursor that continues a scan, or 0 at its end; and a page of keys.
pub type ScanPage = (u64, Vec<(CacheKey, Kind)>);

/// A read of one key on its way to another node.
pub(super) type RemoteRead =
    BoxFuture<'static, Result<(CallReply, Option<Arc<UnreadValue>>), CallError>>;

/// Reads keys of a `one_shard` namespace at one moment, if this node's replica may show them.
pub(super) fn snapshot_local(
    context: &NodeContext,
    shard: ShardId,
    namespace: NamespaceId,
    names: &[&[u8]],
) -> Option<Vec<Entry>> {
    let home = context.cache.homes.get(shard)?;
    let entries = home.read_snapshot(namespace, names, None)?;
    count_hits(context, &home, names.len());
    Some(entries)
}

fn count_hits(context: &NodeContext, home: &ShardHome, keys: usize) {
    let agent = &context.cache.agent;
    agent.want_lease(home.shard());
    let hits = match home.term() {
        Some(_) => &agent.counts.home_hits,
        None => &agent.counts.replica_hits,
    };
    hits.fetch_add(keys as u64, Relaxed);
}

/// True if a line may pay. Under a read lease, only keys that are being written are read elsewhere.
fn needs_lines(cache: &Cache, shard: ShardId) -> bool {
    (cache.homes.get(shard)).is_none_or(|home| !home.holds_read_lease())
}

/// The same at their home on another node. Keys that prove hot get their lines afterwards.
pub(super) async fn snapshot_remote(
    context: &NodeContext,
    shard: ShardId,
    namespace: &Namespace,
    names: &[&[u8]],
) -> Option<Vec<Entry>> {
    let (cache, id) = (&context.cache, namespace.record.namespace);
    let read = request(pb::CacheReadKind::Snapshot, shard, id, pack(names)?);
    let answer = send(context, read, names.len())?.await.ok()?;
    let entries: Vec<Entry> = decode_versioned(&answer.bytes).ok()?;
    let (now, misses) = (now(), &cache.agent.counts.misses);
    misses.fetch_add(names.len() as u64, Relaxed);
    let needs_lines = needs_lines(cache, shard);
    for (&name, entry) in names.iter().zip(&entries) {
        if needs_lines
            && cache
                .admission
                .admits_hot(now, (id, name), entry.version, answer.batch)
        {
            let key = CacheKey::long(id, name).ok()?;
            cache.agent.prefetch(line_read(shard, namespace, key));
        }
    }
    (entries.len() == names.len()).then_some(entries)
}

/// The replies of steps that only read named keys of a `one_shard` namespace, if this node's replica may show those.
pub(super) fn commands_local(
    context: &NodeContext,
    (shard, namespace): (ShardId, NamespaceId),
    steps: &[Step],
    protocol: Protocol,
) -> Option<Vec<u8>> {
    let home = context.cache.homes.get(shard)?;
    let replies = serve::commands(context, (&home, namespace), steps, protocol, None)?;
    count_hits(context, &home, steps.iter().flat_map(Step::keys).count());
    Some(replies)
}

/// The same at their home on another node.
pub(super) async fn commands_remote(
    context: &NodeContext,
    (shard, namespace): (ShardId, NamespaceId),
    program: &Program,
) -> Option<Vec<u8>> {
    remote_home(context, shard)?;
    let read = pb::CacheRead {
        code: program.encode().into(),
        ..request(pb::CacheReadKind::Commands, shard, namespace, Bytes::new())
    };
    let answer = send(context, read, program.keys().count().max(1))?
        .await
        .ok()?;
    (!answer.bytes.is_empty()).then(|| answer.bytes.into())
}

/// Reads a key, if this node's replica may show it.
pub(super) fn key_local(
    context: &NodeContext,
    shard: ShardId,
    key: &CacheKey,
) -> Option<CallReply> {
    let home = context.cache.homes.get(shard)?;
    let Entry { value, version, .. } = home.read_key(key, None)?;
    count_hits(context, &home, 1);
    Some(CallReply::Value { value, version })
}

/// Starts to read a key whose home is on another node. If that declines, the read takes the line.
pub(super) fn key_remote(
    context: &NodeContext,
    shard: ShardId,
    namespace: &Namespace,
    key: &CacheKey,
) -> Option<RemoteRead> {
    let name = Bytes::copy_from_slice(key.name());
    let read = request(pb::CacheReadKind::Key, shard, key.namespace(), name);
    let answered = send(context, read, 1)?;
    let (cache, key, evicts) = (Arc::clone(&context.cache), key.clone(), namespace.evicts());
    let asked = line_read(shard, namespace, key.clone());
    let read = async move {
        if let Ok(answer) = answered.await
            && let Ok(Entry { value, version, .. }) = decode_versioned::<Entry>(&answer.bytes)
        {
            Counts::count(&cache.agent.counts.misses);
            let key = (key.namespace(), key.name());
            if needs_lines(&cache, shard)
                && cache
                    .admission
                    .admits_hot(now(), key, version, answer.batch)
            {
                cache.agent.prefetch(asked);
            }
            return Ok((CallReply::Value { value, version }, None));
        }
        let pending = cache.agent.begin(asked)?;
        if evicts {
            cache.agent.note_use(key.namespace(), key.name());
        }
        Box::pin(pending.wait_counted()).await
    };
    Some(read.boxed())
}

/// The keys of a `one_shard` namespace that follow a cursor of the Redis port.
pub(super) async fn scan(
    context: &NodeContext,
    (shard, namespace): (ShardId, NamespaceId),
    prefix: &[u8],
    cursor: u64,
    limit: usize,
) -> Option<ScanPage> {
    let prefix = Bytes::copy_from_slice(prefix);
    let read = pb::CacheRead {
        cursor,
        limit: u32::try_from(limit).ok()?,
        ..request(pb::CacheReadKind::Scan, shard, namespace, prefix)
    };
    if remote_home(context, shard).is_none() {
        return serve::scan(context, &read, None);
    }
    let answer = send(context, read, limit)?.await.ok()?;
    decode_versioned(&answer.bytes).ok()
}

fn request(
    kind: pb::CacheReadKind,
    shard: ShardId,
    namespace: NamespaceId,
    keys: Bytes,
) -> pb::CacheRead {
    pb::CacheRead {
        kind: kind.into(),
        shard: shard.0,
        namespace_id: namespace.0,
        keys,
        ..pb::CacheRead::default()
    }
}

fn send(
    context: &NodeContext,
    read: pb::CacheRead,
    keys: usize,
) -> Option<oneshot::Receiver<ReadAnswer>> {
    let (shard, directory, peers) = (ShardId(read.shard), context.directory(), context.peers());
    let home = remote_home(context, shard)?;
    context.cache.agent.want_lease(shard);
    let limit = context.router.health.allow(ANSWER_TIMEOUT, ANSWER_ROUNDS);
    context
        .cache
        .read_streams
        .send(home, read, keys, limit, || {
            // On the shared connection, reads would wait behind log entries.
            let client = peers
                .apart(home, &directory.node(home)?.peer_address)
                .ok()?;
            Some((client, peers.addressee(home, ShardId::META)))
        })
}

fn line_read(shard: ShardId, namespace: &Namespace, key: CacheKey) -> Asked {
    Asked {
        key,
        shard,
        policy: namespace.policy(),
        limit: namespace.limit(),
        identity: None,
        sent: now(),
        operation: Operation::Get,
    }
}

/// One buffer for all names, so that neither node allocates for each.
fn pack(names: &[&[u8]]) -> Option<Bytes> {
    let mut packed = Vec::with_capacity(names.iter().map(|name| 2 + name.len()).sum());
    for name in names {
        packed.extend_from_slice(&u16::try_from(name.len()).ok()?.to_be_bytes());
        packed.extend_from_slice(name);
    }
    Some(packed.into())
}

fn unpack(mut packed: &[u8]) -> Option<Vec<&[u8]>> {
    let mut names = Vec::new();
    while let Some((length, rest)) = packed.split_first_chunk() {
        let (name, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        names.push(name);
        packed = rest;
    }
    packed.is_empty().then_some(names)
}
