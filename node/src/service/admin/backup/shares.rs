//! Divides a piece among the shards of this cluster, which may be others than those of its backup.
//!
//! Invariant: a shard gets at most one share of a piece, so the piece's number tells it from all others there.

use std::collections::BTreeMap;

use bytes::Bytes;
use lockstep_model::{
    ShardId,
    backup::Piece,
    body::Body,
    cache::id::{CacheKey, NamespaceId},
    queue::route::shard_of_partition,
};

use crate::net::directory::Directory;

/// What one shard gets of a piece.
pub(super) struct Share {
    pub(super) shard: ShardId,
    pub(super) piece: Piece,
    /// Its bodies.
    pub(super) bytes: Vec<Bytes>,
}

impl Share {
    /// What a command says of its bodies.
    pub(super) fn bodies(&self) -> Vec<Body> {
        let bodies = self.bytes.iter().map(|bytes| Body {
            // A piece is far shorter.
            length: u32::try_from(bytes.len()).unwrap_or(u32::MAX),
            checksum: crc32fast::hash(bytes),
        });
        bodies.collect()
    }
}

pub(super) fn shares(
    directory: &Directory,
    piece: Piece,
    bodies: Vec<Bytes>,
    is_in_one_shard: impl Fn(NamespaceId) -> bool,
) -> Vec<Share> {
    let share = |shard, piece, bytes| Share {
        shard,
        piece,
        bytes,
    };
    let home = |key: &CacheKey| directory.shard_of_cache_key(key, is_in_one_shard(key.namespace()));
    match piece {
        Piece::Messages { ref items, .. } if items.is_empty() => Vec::new(),
        Piece::Messages { partition, .. } => {
            let shards = directory.settings.queue_shards();
            let shard = shard_of_partition(partition.queue, partition.number, shards);
            vec![share(shard, piece, bodies)]
        }
        Piece::Values { taken, values } => {
            let mut all: BTreeMap<ShardId, (Vec<_>, Vec<_>)> = BTreeMap::new();
            let mut bodies = bodies.into_iter();
            for value in values {
                let (own_values, own_bodies) = all.entry(home(&value.key)).or_default();
                own_bodies.extend(value.body.and_then(|_| bodies.next()));
                own_values.push(value);
            }
            all.into_iter()
                .map(|(shard, (values, bytes))| {
                    share(shard, Piece::Values { taken, values }, bytes)
                })
                .collect()
        }
        Piece::Collections { taken, parts } => by_shard(parts, |part| home(&part.key))
            .map(|(shard, parts)| share(shard, Piece::Collections { taken, parts }, Vec::new()))
            .collect(),
        Piece::LockRecords(records) => by_shard(records, |it| directory.shard_of_lock(&it.0))
            .map(|(shard, records)| share(shard, Piece::LockRecords(records), Vec::new()))
            .collect(),
        Piece::Queues(_)
        | Piece::Namespaces(_)
        | Piece::MoveTasks(_)
        | Piece::LastQueue(_)
        | Piece::Accounts(_)
        | Piece::Quotas(_)
        | Piece::Schedules(_)
        | Piece::Topics(_) => vec![share(ShardId::META, piece, bodies)],
    }
}

fn by_shard<T>(
    items: Vec<T>,
    shard_of: impl Fn(&T) -> ShardId,
) -> std::collections::btree_map::IntoIter<ShardId, Vec<T>> {
    let mut shares: BTreeMap<ShardId, Vec<T>> = BTreeMap::new();
    for item in items {
        shares.entry(shard_of(&item)).or_default().push(item);
    }
    shares.into_iter()
}
