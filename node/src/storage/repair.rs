//! The storage's part in repairs: it takes good copies of log entries, rewrites damaged tables, leaves a damaged end
//! of the journal behind, and says when damage is gone. [`crate::cluster::repair`] decides, and asks the peers.
//!
//! Invariant: damage leaves the list only when the record can be read again, or is no longer needed.

mod salvage;
mod tables;

use std::{collections::BTreeMap, io, sync::Arc};

use lockstep_model::ShardId;
use tokio::sync::watch;

pub use self::tables::TableError;
use super::{
    BodyStore, Storage,
    bodies::{body_store::entry_in, kept_entries::KeptEntries, rewrite::rewrite},
    database::{
        corrupt::RecordId,
        family::Family,
        record::Problem,
        records::{ReadError, Records},
    },
    log::log_mark::LogMark,
    snapshots::{
        snapshot_record::{chunk_key, decode_chunk},
        snapshot_store::current_head,
    },
};
use crate::{process::blocking::spawn_blocking, raft::types::Entry};

/// The replicas of this node. Only an open one knows which of its records it needs.
#[derive(Clone, Debug, Default)]
pub struct LocalReplicas {
    /// Those that run.
    pub open: BTreeMap<ShardId, BodyStore>,
    /// Those that should, and do not.
    pub closed: Vec<ShardId>,
}

/// A damaged log entry, for which a good copy is wanted.
#[derive(Debug)]
pub struct MissingEntry {
    shard: ShardId,
    index: u64,
    kept: Arc<KeptEntries>,
    /// True if the disk alone shows that it is committed.
    pub is_committed: bool,
}

impl Storage {
    /// Tells whenever damage is found or repaired.
    #[must_use]
    pub fn watch_damage(&self) -> watch::Receiver<()> {
        self.shared.records.damage.watch()
    }

    /// Describes a damaged entry; none if it is not listed any more.
    ///
    /// # Errors
    /// If the marks of its log cannot be read.
    pub async fn missing_entry(
        &self,
        shard: ShardId,
        index: u64,
    ) -> io::Result<Option<MissingEntry>> {
        // In this order: deleting a replica closes these, and then takes its damage off the list.
        let kept = self.shared.kept(shard);
        let records = self.shared.records.clone();
        if !records
            .damage
            .contains(&RecordId::LogEntry { shard, index })
        {
            return Ok(None);
        }
        let describe = move || -> Result<_, ReadError> {
            let covers = |mark: LogMark, record| {
                let decode = |key: &[u8], value: &[u8]| mark.decode(key, value);
                let upto = records.get(Family::Vote, &mark.key(shard), record, decode);
                upto.map(|upto| upto.is_some_and(|upto| upto.index >= index))
            };
            let is_committed = covers(LogMark::Purged, RecordId::Purged { shard })?
                || covers(LogMark::Committed, RecordId::Committed { shard })?;
            Ok(Some(MissingEntry {
                shard,
                index,
                kept,
                is_committed,
            }))
        };
        Ok(spawn_blocking(describe).await??)
    }

    /// Writes a peer's copy of a committed entry, durably. False if it is trimmed, and the log here needs it whole.
    ///
    /// # Errors
    /// If it cannot be written now.
    pub async fn restore_entry(&self, missing: &MissingEntry, copy: Entry) -> io::Result<bool> {
        if copy.log_id.index != missing.index {
            return Err(io::Error::other("the peer has sent another entry"));
        }
        let (shared, kept) = (Arc::clone(&self.shared), Arc::clone(&missing.kept));
        let shard = missing.shard;
        spawn_blocking(move || rewrite(&shared, shard, &kept, &copy, Vec::new())).await?
    }

    /// Notes whether no replica has a good copy of an entry. True if that is news.
    #[must_use]
    pub fn set_lost(&self, shard: ShardId, index: u64, is_lost: bool) -> bool {
        let record = RecordId::LogEntry { shard, index };
        self.shared.records.damage.set_lost(&record, is_lost)
    }

    /// Makes sure that no restart replays what the journal has now. Every group in it is also in memory or in tables.
    ///
    /// # Errors
    /// If the disk is full or fails.
    pub async fn leave_journal_behind(&self) -> io::Result<()> {
        self.shared.writer.rotate().await?;
        let records = self.shared.records.clone();
        spawn_blocking(move || {
            records.engine.flush()?;
            records.damage.repaired(&RecordId::Journal);
            Ok(())
        })
        .await?
    }

    /// Reads a damaged record of a shard again, and takes it off the list if it is good or no longer needed. `open` is
    /// of its replica, if that runs. True if it is off the list.
    pub async fn recheck(&self, record: RecordId, open: Option<BodyStore>) -> bool {
        let records = self.shared.records.clone();
        let check = spawn_blocking(move || {
            let is_gone = is_gone(&records, &record, open.as_ref());
            if is_gone {
                records.damage.repaired(&record);
            }
            is_gone
        });
        check.await.unwrap_or(false)
    }
}

fn is_gone(records: &Records, record: &RecordId, open: Option<&BodyStore>) -> bool {
    match record {
        RecordId::LogEntry { shard, index } => is_entry_gone(records, *shard, *index, open),
        RecordId::SnapshotChunk {
            shard,
            generation,
            chunk,
        } => {
            let Ok(head) = current_head(records, *shard) else {
                return false;
            };
            let Some(head) = head.filter(|head| head.generation.0 == *generation) else {
                return true;
            };
            let key = chunk_key(*shard, head.generation, *chunk);
            let decode = |key: &[u8], value: &[u8]| decode_chunk(key, value).map(drop);
            records.get(Family::Snapshot, &key, record.clone(), decode) == Ok(Some(()))
        }
        RecordId::Snapshot { shard, generation } => current_head(records, *shard)
            .is_ok_and(|head| head.is_none_or(|head| head.generation.0 != *generation)),
        // An open replica has these in memory, and on disk they go with their table.
        RecordId::Log { .. }
        | RecordId::Vote { .. }
        | RecordId::Purged { .. }
        | RecordId::Committed { .. }
        | RecordId::Reach { .. }
        | RecordId::SnapshotHead { .. } => {
            let mut all = records.damage.all().into_iter();
            open.is_some() && !all.any(|it| matches!(it.record, RecordId::Table { .. }))
        }
        RecordId::State { .. }
        | RecordId::Meta { .. }
        | RecordId::Table { .. }
        | RecordId::Journal
        | RecordId::Manifest => false,
    }
}

fn is_entry_gone(records: &Records, shard: ShardId, index: u64, open: Option<&BodyStore>) -> bool {
    match entry_in(records, Family::Log, shard, index) {
        Ok(Some(_)) => return true,
        // It is missing, or a damaged table hides whether it is there.
        Ok(None) => {}
        Err(ReadError::Corrupt(corrupt)) if matches!(corrupt.problem, Problem::Engine(_)) => {}
        Err(_) => return false,
    }
    open.is_some_and(|open| {
        let is_in_log = open.log.tail.lock().indexes().contains(&index);
        let is_received = || matches!(entry_in(records, Family::Body, shard, index), Ok(Some(_)));
        !is_in_log && (!open.kept.is_alive(index) || is_received())
    })
}
