//! What is left of a cluster, and putting another one in its place: for nodes that are stopped.
//!
//! Invariants: looking changes nothing; what is staged is seen by nobody until it is put in place,
//! and that happens to all shards and the node's own records at once, durably, or not at all.

use std::io;

use bytes::Bytes;
use lockstep_model::{DecodeError, Machine, ShardId};

use super::{
    Storage,
    claim::{AlreadyOpen, Claim, Part},
    commit::writer::{Durability, WriteFailed},
    database::{
        corrupt::RecordId,
        family::Family,
        meta_record,
        op::Op,
        record::Problem,
        records::{ReadError, Records, shard_range},
    },
    log::{log_mark::LogMark, log_reader::ShardLog, vote_record},
    snapshots::{
        snapshot_record::{SnapshotHead, encode_head, head_key},
        snapshot_store::{self, Origin, store_chunks},
    },
    survey::SurveyError,
};
use crate::{
    process::blocking::spawn_blocking,
    raft::types::{Entry, LogId, Payload, SnapshotMeta, StoredMembership, Vote},
};

/// How many bytes of entries are in memory at a time.
const PIECE_BYTES: usize = 4 << 20;

/// A replica's state with all of its log applied, entries included that it does not know to be
/// committed: they may have been acknowledged.
#[derive(Debug)]
pub struct Replayed<M = Machine> {
    /// The state.
    pub machine: M,
    /// Up to where.
    pub last: LogId,
    /// The last memberships of its group that it has, in their order, at most two. Only the last can be
    /// uncommitted (dissertation, section 4.1), so one of them is that by which entries are committed.
    pub memberships: Vec<StoredMembership>,
}

/// A replica that is to take a shard's place.
#[derive(Debug)]
pub struct Staged {
    shard: ShardId,
    head: SnapshotHead,
    last: LogId,
    vote: Vote,
    _claims: [Claim; 2],
}

/// Why nothing was staged, or put in place.
#[derive(Debug, thiserror::Error)]
pub enum StageError {
    /// The replica is open.
    #[error(transparent)]
    Open(#[from] AlreadyOpen),
    /// The disk cannot be read or written.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The disk cannot be written.
    #[error(transparent)]
    Write(#[from] WriteFailed),
    /// What is to be put in place is older than what is there.
    #[error("shard {0} has a later snapshot already")]
    Later(ShardId),
    /// The runtime is shutting down.
    #[error("{0}")]
    Io(#[from] io::Error),
}

impl Storage {
    /// Applies a shard's whole log to the state that `start` makes of its snapshot, if it has one. Blocks.
    ///
    /// # Errors
    /// If it is open, there is no such replica, or a record cannot be trusted. What either function refuses counts as a
    /// damaged record.
    pub fn replay_with<M>(
        &self,
        shard: ShardId,
        start: impl FnOnce(Option<&[u8]>) -> Result<M, DecodeError>,
        apply: impl FnMut(&mut M, &Entry) -> Result<(), String>,
    ) -> Result<Replayed<M>, SurveyError> {
        let _log = self.shared.claims.take(shard, Part::Log)?;
        let _machine = self.shared.claims.take(shard, Part::Machine)?;
        let records = &self.shared.records;
        let (log, _) = ShardLog::recover(records.clone(), shard)?;
        let purged = log.tail.lock().state().last_purged_log_id;
        let read = |index: u64| {
            if purged.is_some_and(|purged| purged.index >= index) {
                return Err(records.corrupt(RecordId::LogEntry { shard, index }, Problem::Missing));
            }
            log.read_blocking(index, u64::MAX, PIECE_BYTES)
        };
        replay(records, shard, start, apply, read)
    }

    /// Writes a replica that is to take the place of a shard's, beside it.
    ///
    /// # Errors
    /// If the shard's replica is open or later, or the disk fails.
    pub async fn stage(
        &self,
        shard: ShardId,
        last: LogId,
        membership: StoredMembership,
        state: Bytes,
        vote: Vote,
    ) -> Result<Staged, StageError> {
        let claims = [
            self.shared.claims.take(shard, Part::Log)?,
            self.shared.claims.take(shard, Part::Machine)?,
        ];
        let (records, scratch) = (self.shared.records.clone(), self.shared.scratch.clone());
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: membership,
        };
        let store = move || store_chunks(&records, shard, meta, state, &scratch, Origin::Received);
        let head = spawn_blocking(store).await.map_err(io::Error::other)??;
        Ok(Staged {
            shard,
            head: head.ok_or(StageError::Later(shard))?,
            last,
            vote,
            _claims: claims,
        })
    }

    /// Puts what was staged in the place of what is there, deletes the replicas of `dropped`, and
    /// sets records of the node, all at once.
    ///
    /// # Errors
    /// If the disk fails. Then it was done or not, but not in part.
    pub async fn put_in_place(
        &self,
        staged: &[Staged],
        dropped: &[ShardId],
        records: &[(&str, Vec<u8>)],
    ) -> Result<(), StageError> {
        // What earlier replicas have promised binds none of the new cluster, whose groups are others.
        let mut ops = vec![Op::DeleteRange(
            Family::Vote,
            shard_range(ShardId(0)).0,
            shard_range(ShardId(u32::MAX)).1,
        )];
        for shard in dropped {
            let (from, to) = shard_range(*shard);
            let families = [Family::Log, Family::Snapshot, Family::Body];
            ops.extend(families.map(|family| Op::DeleteRange(family, from.clone(), to.clone())));
        }
        for Staged {
            shard,
            head,
            last,
            vote,
            _claims: _,
        } in staged
        {
            let (from, to) = shard_range(*shard);
            ops.push(Op::DeleteRange(Family::Log, from, to));
            let mut put =
                |family, key: &[u8], value| ops.push(Op::Put(family, key.to_vec(), value));
            let key = head_key(*shard);
            put(Family::Snapshot, &key, encode_head(&key, head));
            let key = vote_record::key(*shard);
            put(Family::Vote, &key, vote_record::encode(&key, vote));
            let key = LogMark::Purged.key(*shard);
            put(Family::Vote, &key, LogMark::Purged.encode(&key, last));
            let key = LogMark::Committed.key(*shard);
            put(Family::Vote, &key, LogMark::Committed.encode(&key, last));
        }
        for (name, bytes) in records {
            let key = name.as_bytes();
            let value = meta_record::encode(key, bytes);
            ops.push(Op::Put(Family::Meta, key.to_vec(), value));
        }
        Ok(self.shared.writer.write(ops, Durability::Synced).await?)
    }
}

impl<M> Replayed<M> {
    /// The same with a converted state.
    pub fn map<N>(self, convert: impl FnOnce(M) -> N) -> Replayed<N> {
        Replayed {
            machine: convert(self.machine),
            last: self.last,
            memberships: self.memberships,
        }
    }
}

/// Applies entries to the snapshot in `records`. `read` gives some from an index on, and none after the last.
pub(super) fn replay<M>(
    records: &Records,
    shard: ShardId,
    start: impl FnOnce(Option<&[u8]>) -> Result<M, DecodeError>,
    mut apply: impl FnMut(&mut M, &Entry) -> Result<(), String>,
    read: impl Fn(u64) -> Result<Vec<Entry>, ReadError>,
) -> Result<Replayed<M>, SurveyError> {
    let (head, snapshot) = snapshot_store::load(records, shard)?.unzip();
    let mut machine = start(snapshot.as_deref()).map_err(|error| {
        let generation = head.as_ref().map_or(0, |head| head.generation.0);
        let record = RecordId::Snapshot { shard, generation };
        records.corrupt(record, Problem::Content(error.to_string()))
    })?;
    drop(snapshot);
    let mut last = None;
    let mut memberships = Vec::new();
    if let Some(head) = head {
        last = head.meta.last_log_id;
        memberships.push(head.meta.last_membership);
    }
    let mut next = last.map_or(0, |last| last.index.saturating_add(1));
    loop {
        let entries = read(next)?;
        if entries.is_empty() {
            break;
        }
        for entry in entries {
            let record = RecordId::LogEntry { shard, index: next };
            if entry.log_id.index != next {
                return Err(records.corrupt(record, Problem::Missing).into());
            }
            next += 1;
            last = Some(entry.log_id);
            apply(&mut machine, &entry)
                .map_err(|what| records.corrupt(record, Problem::Content(what)))?;
            if let Payload::Membership(members) = entry.payload {
                memberships.drain(..memberships.len().saturating_sub(1));
                memberships.push(StoredMembership::new(Some(entry.log_id), members));
            }
        }
    }
    Ok(Replayed {
        machine,
        last: last.ok_or(SurveyError::Absent(shard))?,
        memberships,
    })
}
