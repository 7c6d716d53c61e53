//! Decodes all of a backup without a cluster, and compares it with what its head and end announce.
//!
//! Invariant: at most one shard's state or one piece is in memory, beside the names and ids of queues and namespaces.

use std::{
    collections::{BTreeMap, HashSet},
    mem,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use lockstep_model::{
    DecodeError, Machine,
    backup::{MAX_PIECE_BYTES, Piece, Resource},
    cache::id::NamespaceId,
    codec::FORMAT_VERSION,
    queue::id::{PartitionId, PartitionNumber},
};
use lockstep_proto::cluster::v1::{self as pb, backup_part::Part};

use super::{BackupContents, BackupOrder, BackupPart};
use crate::error::BackupError;

/// What a whole backup holds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupSummary {
    /// The cluster that it is of: 32 hexadecimal digits.
    pub cluster_id: String,
    /// The version of the node that took it.
    pub version: String,
    /// When it was taken.
    pub taken_at: SystemTime,
    /// The cluster's data shards.
    pub shards: u32,
    /// None if the parts hold only tokens. The numbers below are 0 then.
    pub contents: Option<BackupContents>,
    /// The number of topics.
    pub topics: u64,
    /// The number of users.
    pub users: u64,
    /// The number of roles.
    pub roles: u64,
    /// Its queues, by name.
    pub queues: Vec<BackupEntry>,
    /// Its namespaces, by name.
    pub namespaces: Vec<BackupEntry>,
    /// Its subscriptions: each a topic and a queue.
    pub subscriptions: Vec<(String, String)>,
}

/// A queue or a namespace of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupEntry {
    /// Its name.
    pub name: String,
    /// Its messages, or its keys.
    pub count: u64,
}

/// Checks what [`BackupOrder`] does, and that everything in the parts can be decoded and belongs together.
#[derive(Debug, Default)]
pub struct BackupVerifier {
    order: BackupOrder,
    head: pb::BackupHead,
    shard: pb::BackupShard,
    /// Of the state or piece that is not complete yet.
    bytes: Vec<u8>,
    found: Found,
}

/// What the pieces so far have held.
#[derive(Debug, Default)]
struct Found {
    pieces: u64,
    queues: u64,
    partitions: HashSet<PartitionId>,
    /// Partitions that have had a page. Even an empty one has one.
    paged: HashSet<PartitionId>,
    namespaces: HashSet<NamespaceId>,
    without_credentials: Vec<String>,
    entries: BTreeMap<Resource, BackupEntry>,
    messages: u64,
    keys: u64,
    topics: u64,
    subscriptions: Vec<(String, String)>,
    /// The numbers of users and of roles.
    accounts: Option<(u64, u64)>,
}

impl BackupVerifier {
    /// Takes the next part.
    ///
    /// # Errors
    /// If it is damaged or out of order, or completes something that cannot be decoded.
    pub fn take(&mut self, part: &BackupPart) -> Result<(), BackupError> {
        self.order.take(part)?;
        match &part.0.part {
            Some(Part::Head(head)) => self.head = head.clone(),
            Some(Part::Shard(shard)) => self.shard = *shard,
            Some(Part::Chunk(chunk)) => {
                self.bytes.extend_from_slice(&chunk.data);
                if self.bytes.len() as u64 == self.shard.total_bytes {
                    let shard = self.shard.shard;
                    check_state(&mem::take(&mut self.bytes))
                        .map_err(|error| bad(format!("the state of shard {shard}: {error}")))?;
                }
            }
            Some(Part::PieceChunk(chunk)) => {
                self.bytes.extend_from_slice(&chunk.data);
                if self.bytes.len() > MAX_PIECE_BYTES {
                    return Err(bad("a piece of the contents is too long"));
                }
                if chunk.ends_piece {
                    self.found.take(&mem::take(&mut self.bytes))?;
                }
            }
            Some(Part::End(_)) | None => {}
        }
        Ok(())
    }

    /// The namespaces whose Redis credentials the backup has left out, because it is not encrypted. After a
    /// restore, each needs them again before it uses its Redis. `None` until all namespaces have come.
    #[must_use]
    pub fn without_credentials(&self) -> Option<&[String]> {
        let announced = self.head.contents.as_ref()?.namespaces;
        let has_all = self.found.namespaces.len() as u64 == announced;
        has_all.then_some(&self.found.without_credentials)
    }

    /// Checks that nothing is missing.
    ///
    /// # Errors
    /// If the end is missing, or the contents are not those that were announced.
    pub fn finish(self) -> Result<BackupSummary, BackupError> {
        self.order.finish()?;
        if !self.bytes.is_empty() {
            return Err(bad("its last piece has no end"));
        }
        let contents = self.order.contents();
        if let Some(contents) = &contents {
            self.found.compare(contents)?;
        }
        let (users, roles) = self.found.accounts.unwrap_or_default();
        let (mut queues, mut namespaces) = (Vec::new(), Vec::new());
        for (resource, entry) in self.found.entries {
            match resource {
                Resource::Queue(_) => queues.push(entry),
                Resource::Namespace(_) => namespaces.push(entry),
            }
        }
        for entries in [&mut queues, &mut namespaces] {
            entries.sort_by(|one, other| one.name.cmp(&other.name));
        }
        Ok(BackupSummary {
            queues,
            namespaces,
            cluster_id: self.head.cluster_id,
            version: self.head.version,
            taken_at: UNIX_EPOCH + Duration::from_millis(self.head.taken_at_ms),
            shards: self.head.shards,
            contents,
            topics: self.found.topics,
            subscriptions: self.found.subscriptions,
            users,
            roles,
        })
    }
}

impl Found {
    fn take_topics(&mut self, topics: &[lockstep_model::topic::Topic]) {
        self.topics += topics.len() as u64;
        for topic in topics {
            let queues = topic.subscriptions.keys();
            let pairs = queues.map(|queue| (topic.name.to_string(), queue.to_string()));
            self.subscriptions.extend(pairs);
        }
    }

    fn take(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.pieces += 1;
        let number = self.pieces;
        let bad = |why: &str| bad(format!("piece {number} of the contents: {why}"));
        let (piece, bodies) =
            Piece::decode_with_bodies(bytes).map_err(|error| bad(&error.to_string()))?;
        if let Some(entry) = piece.resource().and_then(|it| self.entries.get_mut(&it)) {
            entry.count += piece.count();
        }
        match piece {
            Piece::Queues(records) => {
                for record in records {
                    self.queues += 1;
                    let queue = record.queue;
                    self.list(Resource::Queue(queue), record.name.to_string());
                    let numbers = (0..record.definition.partitions).map(PartitionNumber);
                    self.partitions
                        .extend(numbers.map(|number| PartitionId { queue, number }));
                }
            }
            Piece::Namespaces(records) => {
                for record in records {
                    self.namespaces.insert(record.namespace);
                    self.list(
                        Resource::Namespace(record.namespace),
                        record.name.to_string(),
                    );
                    if record.definition.redis.is_some_and(|it| it.lacks_secrets()) {
                        self.without_credentials.push(record.name.to_string());
                    }
                }
            }
            Piece::Messages { partition, .. } => {
                if !self.partitions.contains(&partition) {
                    return Err(bad("its messages belong to no queue of the backup"));
                }
                self.paged.insert(partition);
                self.messages += bodies.len() as u64;
            }
            Piece::Values { values, .. } => {
                let mut namespaces = values.iter().map(|value| value.key.namespace());
                if !namespaces.all(|namespace| self.namespaces.contains(&namespace)) {
                    return Err(bad("its values belong to no namespace of the backup"));
                }
                self.keys += bodies.len() as u64;
            }
            Piece::Collections { ref parts, .. } => {
                let mut namespaces = parts.iter().map(|part| part.key.namespace());
                if !namespaces.all(|namespace| self.namespaces.contains(&namespace)) {
                    return Err(bad("its collections belong to no namespace of the backup"));
                }
                self.keys += piece.count();
            }
            Piece::Topics(topics) => self.take_topics(&topics),
            Piece::Accounts(accounts) => {
                self.accounts = Some((accounts.users.len() as u64, accounts.roles.len() as u64));
            }
            Piece::LastQueue(_)
            | Piece::LockRecords(_)
            | Piece::MoveTasks(_)
            | Piece::Schedules(_)
            | Piece::Quotas(_) => {}
        }
        Ok(())
    }

    fn list(&mut self, resource: Resource, name: String) {
        self.entries
            .insert(resource, BackupEntry { name, count: 0 });
    }

    fn compare(&self, announced: &BackupContents) -> Result<(), BackupError> {
        let count = |number: usize| number as u64;
        for (what, found, announced) in [
            ("queues", self.queues, announced.queues),
            (
                "partitions",
                count(self.paged.len()),
                count(self.partitions.len()),
            ),
            ("messages", self.messages, announced.messages),
            (
                "namespaces",
                count(self.namespaces.len()),
                announced.namespaces,
            ),
            ("cached keys", self.keys, announced.keys),
            ("tables of accounts", self.accounts.is_some().into(), 1),
        ] {
            if found != announced {
                return Err(bad(format!("it has {found} {what} instead of {announced}")));
            }
        }
        Ok(())
    }
}

/// Only nodes can decode an earlier format, but its checksum is in the same place.
fn check_state(bytes: &[u8]) -> Result<(), DecodeError> {
    match bytes.split_last_chunk() {
        Some((state @ [version, ..], checksum)) if *version < FORMAT_VERSION => {
            let (expected, found) = (crc32fast::hash(state), u32::from_le_bytes(*checksum));
            let is_right = expected == found;
            is_right
                .then_some(())
                .ok_or(DecodeError::Checksum { expected, found })
        }
        _ => Machine::restore(bytes).map(drop),
    }
}

fn bad(why: impl Into<String>) -> BackupError {
    BackupError::Unreadable(why.into())
}

#[cfg(test)]
mod tests {
    use lockstep_model::{ShardId, accounts::Accounts, codec::encode_versioned};

    use super::*;

    /// Verifies a backup whose checksums are all right, and that announces so many messages.
    fn verify(state: &[u8], piece: &[u8], messages: u64) -> Result<BackupSummary, String> {
        let parts = [
            Part::Head(pb::BackupHead {
                shards: 1,
                contents: Some(pb::BackupContents::default()),
                ..pb::BackupHead::default()
            }),
            Part::Shard(pb::BackupShard {
                shard: 1,
                total_bytes: state.len() as u64,
                ..pb::BackupShard::default()
            }),
            Part::Chunk(pb::BackupChunk {
                offset: 0,
                data: state.to_vec(),
                crc: crc32fast::hash(state),
            }),
            Part::PieceChunk(pb::BackupPieceChunk {
                offset: 0,
                data: piece.to_vec(),
                crc: crc32fast::hash(piece),
                ends_piece: true,
            }),
            Part::End(pb::BackupEnd {
                shards: 1,
                piece_bytes: piece.len() as u64,
                messages,
                keys: 0,
            }),
        ];
        let mut verifier = BackupVerifier::default();
        for part in parts {
            let part = BackupPart(pb::BackupPart { part: Some(part) });
            verifier.take(&part).map_err(|error| error.to_string())?;
        }
        verifier.finish().map_err(|error| error.to_string())
    }

    #[test]
    fn right_checksums_do_not_make_a_backup_whole() {
        let state = Machine::new_data(ShardId(1)).snapshot();
        let piece = encode_versioned(&Piece::Accounts(Accounts::default()));
        assert_eq!(verify(&state, &piece, 0).unwrap().shards, 1);
        for (verified, words) in [
            (verify(&state[1..], &piece, 0), "the state of shard 1"),
            (verify(&state, &piece[..2], 0), "piece 1 of the contents"),
            (verify(&state, &piece, 7), "0 messages instead of 7"),
        ] {
            let error = verified.unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }
}
