//! Deletes a shard's replica from the disk.
//!
//! Invariants: the deletion is atomic, and never happens while the replica is open. The replica's
//! promises are kept: its vote, and how far its log reached. They bind the next replica of the
//! shard on this node (see [`crate::replica::eligibility`]).

use std::{io, sync::Arc};

use lockstep_model::ShardId;

use super::{
    Storage,
    claim::{AlreadyOpen, Claim, Part},
    commit::writer::{Durability, WriteFailed},
    database::{
        corrupt::RecordId,
        engine::EngineError,
        family::Family,
        op::Op,
        records::{ReadError, Records, shard_range},
    },
    log::{log_mark::LogMark, log_reader::ShardLog, reach_record, vote_record},
    snapshots::snapshot_store,
};
use crate::{
    process::blocking::spawn_blocking,
    raft::types::{LogId, Vote},
};

/// A shard's records could not be dropped.
#[derive(Debug, thiserror::Error)]
pub enum DropShardError {
    /// Its replica still runs.
    #[error(transparent)]
    StillOpen(#[from] AlreadyOpen),
    /// What has to be kept could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The records could not be deleted.
    #[error(transparent)]
    Write(#[from] WriteFailed),
    /// The files could not be dropped.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A blocking task has panicked.
    #[error("the shard cannot be dropped: {0}")]
    Io(#[from] io::Error),
}

/// Keeps a shard's replica from being opened, so that it acknowledges nothing meanwhile.
#[derive(Debug)]
pub struct HeldClosed {
    shard: ShardId,
    _log: Claim,
}

impl Storage {
    /// True while a shard's log or machine is in use, so that its replica can be neither opened nor deleted.
    pub(crate) fn is_in_use(&self, shard: ShardId) -> bool {
        self.shared.claims.has_any(shard)
    }

    /// Keeps a replica closed until the result is dropped.
    ///
    /// # Errors
    /// If it is open.
    pub fn hold_closed(&self, shard: ShardId) -> Result<HeldClosed, AlreadyOpen> {
        let _log = self.shared.claims.take(shard, Part::Log)?;
        Ok(HeldClosed { shard, _log })
    }

    /// Deletes a damaged replica's log and snapshot, durably, without reading them. Its vote stays. `reach` stands for
    /// the end of its log: it must be committed, and not before any entry that the replica has helped to commit.
    ///
    /// # Errors
    /// If its vote cannot be read, or writing fails.
    pub async fn discard(&self, held: HeldClosed, reach: LogId) -> Result<(), DropShardError> {
        self.shared.writer.barrier().await?;
        let (records, shard) = (self.shared.records.clone(), held.shard);
        let vote = spawn_blocking(move || {
            let (key, record) = (vote_record::key(shard), RecordId::Vote { shard });
            records.get(Family::Vote, &key, record, vote_record::decode)
        });
        vote.await.map_err(io::Error::other)??;
        self.delete(shard, marks_of_gone(shard, Some(reach)))
            .await?;
        self.shared.shards.emptied.lock().insert(shard);
        Ok(())
    }

    /// Binds a replica, durably, by promises that it may have forgotten: it votes as if its log ended at `reach`, and `vote`
    /// replaces its own, which must not be greater. Its log stays.
    ///
    /// # Errors
    /// If writing fails.
    pub async fn bind(
        &self,
        held: HeldClosed,
        reach: LogId,
        vote: Option<Vote>,
    ) -> Result<(), WriteFailed> {
        let key = reach_record::key(held.shard);
        let value = reach_record::encode(&key, &reach);
        let mut ops = vec![Op::Put(Family::Vote, key.to_vec(), value)];
        if let Some(vote) = vote {
            let key = vote_record::key(held.shard);
            let value = vote_record::encode(&key, &vote);
            ops.push(Op::Put(Family::Vote, key.to_vec(), value));
        }
        self.shared.writer.write(ops, Durability::Synced).await
    }

    /// Deletes a shard's log and snapshot, durably. To be done only when its replica is no member of its
    /// group any more. Its vote stays, and how far its log reached.
    ///
    /// # Errors
    /// Where its log or machine is open, what has to be kept cannot be read, or writing fails.
    pub async fn drop_shard(&self, shard: ShardId) -> Result<(), DropShardError> {
        let _log = self.shared.claims.take(shard, Part::Log)?;
        // What an earlier store of the shard has left in the queue counts too.
        self.shared.writer.barrier().await?;
        let records = self.shared.records.clone();
        let kept = spawn_blocking(move || kept(records, shard));
        let kept = kept.await.map_err(io::Error::other)??;
        self.delete(shard, kept).await
    }

    /// Deletes all of a shard, durably, also what binds later replicas: for a node that begins anew under
    /// another id.
    ///
    /// # Errors
    /// Where its log or machine is open, or writing fails.
    pub async fn forget_shard(&self, shard: ShardId) -> Result<(), DropShardError> {
        let _log = self.shared.claims.take(shard, Part::Log)?;
        let (from, to) = shard_range(shard);
        let all = Op::DeleteRange(Family::Vote, from, to);
        self.delete(shard, vec![all]).await
    }

    /// Waits until the database has all that was written so far.
    ///
    /// # Errors
    /// If a write has failed, or the storage is shut down.
    pub async fn settle(&self) -> Result<(), WriteFailed> {
        self.shared.writer.barrier().await
    }

    /// True if there is a log or a snapshot of a shard, or a part of one. Blocks. Of a replica that was open, it
    /// sees all only after [`Self::settle`].
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn has_replica(&self, shard: ShardId) -> Result<bool, ReadError> {
        let records = &self.shared.records;
        let (from, to) = shard_range(shard);
        let parts = [
            (Family::Log, RecordId::Log { shard }),
            (Family::Snapshot, RecordId::SnapshotHead { shard }),
        ];
        for (family, record) in parts {
            let db = records.engine.read()?;
            let mut found = db.iterate(family, from.clone(), to.clone())?;
            found.seek_to_first();
            if found.valid() {
                return Ok(true);
            }
            records.check_end(record, found.status())?;
        }
        Ok(false)
    }

    async fn delete(&self, shard: ShardId, mut ops: Vec<Op>) -> Result<(), DropShardError> {
        let _machine = self.shared.claims.take(shard, Part::Machine)?;
        let (from, to) = shard_range(shard);
        let families = [Family::Log, Family::Snapshot, Family::Body];
        ops.extend(families.map(|family| Op::DeleteRange(family, from.clone(), to.clone())));
        self.shared.kept(shard).close();
        self.shared.writer.write(ops, Durability::Synced).await?;
        self.shared.records.damage.forget(shard);
        self.shared.shards.kept.lock().remove(&shard);
        let engine = Arc::clone(&self.shared.records.engine);
        let drop_tables = move || engine.drop_tables(Family::Snapshot, &from, &to);
        spawn_blocking(drop_tables)
            .await
            .map_err(io::Error::other)??;
        Ok(())
    }
}

/// What makes the small records of a shard those of a replica that is gone. Where they cannot be read,
/// nothing may be deleted: the votes that the replica gave would be forgotten.
fn kept(records: Records, shard: ShardId) -> Result<Vec<Op>, ReadError> {
    let snapshot = snapshot_store::current_head(&records, shard)?;
    let covered = snapshot.and_then(|head| head.meta.last_log_id);
    let (log, _) = ShardLog::recover(records, shard)?;
    let end = log.tail.lock().state().last_log_id;
    Ok(marks_of_gone(shard, end.max(covered).max(log.reach)))
}

fn marks_of_gone(shard: ShardId, reach: Option<LogId>) -> Vec<Op> {
    let delete = |key: [u8; 5]| Op::DeleteRange(Family::Vote, key.to_vec(), after(&key));
    let mut ops = vec![
        delete(LogMark::Purged.key(shard)),
        delete(LogMark::Committed.key(shard)),
    ];
    if let Some(reach) = reach {
        let key = reach_record::key(shard);
        let value = reach_record::encode(&key, &reach);
        ops.push(Op::Put(Family::Vote, key.to_vec(), value));
    }
    ops
}

/// The first key after this one.
fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
