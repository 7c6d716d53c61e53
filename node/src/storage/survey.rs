//! What a stopped node has of a shard, read past any damage in its log and its snapshot.
//!
//! Invariant: looking changes nothing, and every log id in a survey was read from an intact record.

use std::collections::BTreeMap;

use lockstep_model::ShardId;

use super::{
    Storage,
    bodies::body_store::entry_in,
    claim::{AlreadyOpen, Part},
    database::{
        corrupt::{CorruptRecord, RecordId},
        family::Family,
        record::Problem,
        records::{ReadError, Records, shard_range},
    },
    log::{log_entry, log_mark::LogMark, vote_record},
    snapshots::snapshot_store,
};
use crate::raft::types::{LeaderId, LogId, Vote};

/// A log whose last key is hidden is taken to end after so many unreadable entries in a row. One of RocksDB's blocks
/// holds a few hundred at most.
const MAX_HIDDEN_ENTRIES: u32 = 4_096;

/// What a replica has on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// Its vote.
    pub vote: Option<Vote>,
    /// The last entry that its log, its snapshot or its commit mark names.
    pub last: LogId,
    /// Up to where the log is purged.
    pub purged: Option<LogId>,
    /// What its snapshot covers.
    pub snapshot: Option<LogId>,
    /// The first damage that was met.
    pub damage: Option<CorruptRecord>,
    /// True if its snapshot cannot be read.
    pub is_snapshot_damaged: bool,
    /// True if damage may hide entries after `last`.
    pub is_end_damaged: bool,
    /// The last index that it knows to be committed.
    pub(super) committed: Option<u64>,
    /// For each leader, the last index that is known to be of that leader.
    leaders: BTreeMap<LeaderId, u64>,
}

/// A replica could not be read.
#[derive(Debug, thiserror::Error)]
pub enum SurveyError {
    /// It is open.
    #[error(transparent)]
    Open(#[from] AlreadyOpen),
    /// A record cannot be trusted.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// There is no such replica.
    #[error("shard {0} has no replica here")]
    Absent(ShardId),
}

impl Survey {
    /// The index up to which two replicas of one group are known to have the same entries, damaged ones included.
    ///
    /// Up to an entry of some leader, a log equals that leader's (Log Matching, dissertation section 3.5). Committed
    /// entries are the same everywhere.
    pub(super) fn shared_with(&self, other: &Self) -> Option<u64> {
        let leaders = self.leaders.iter();
        let matching =
            leaders.filter_map(|(leader, index)| Some(*index.min(other.leaders.get(leader)?)));
        matching.max().max(self.committed.min(other.committed))
    }
}

impl Storage {
    /// What a shard's replica has; none if there is nothing of it. Reads its whole log and snapshot. Blocks.
    ///
    /// # Errors
    /// If it is open, its vote or a mark cannot be trusted, or nothing else of it can be read.
    pub fn survey(&self, shard: ShardId) -> Result<Option<Survey>, SurveyError> {
        let _log = self.shared.claims.take(shard, Part::Log)?;
        let records = &self.shared.records;
        let (key, record) = (vote_record::key(shard), RecordId::Vote { shard });
        let vote = records.get(Family::Vote, &key, record, vote_record::decode)?;
        let read_mark = |mark: LogMark, record: RecordId| {
            let decode = |key: &[u8], value: &[u8]| mark.decode(key, value);
            records.get(Family::Vote, &mark.key(shard), record, decode)
        };
        let purged = read_mark(LogMark::Purged, RecordId::Purged { shard })?;
        let committed = read_mark(LogMark::Committed, RecordId::Committed { shard })?;
        let mut scan = Scan::default();
        let loaded = scan.past_damage(snapshot_store::load(records, shard))?;
        let is_snapshot_damaged = loaded.is_none();
        let snapshot = loaded.flatten().and_then(|(head, _)| head.meta.last_log_id);
        let first = purged.map_or(0, |purged| purged.index.saturating_add(1));
        let is_end_damaged = scan.read_log(records, shard, first)?;
        let committed = [purged, snapshot, committed];
        for id in committed.into_iter().flatten() {
            scan.note(id);
        }
        let Scan { leaders, damage } = scan;
        let Some((&leader_id, &index)) = leaders.last_key_value() else {
            return damage.map_or(Ok(None), |damage| Err(ReadError::Corrupt(damage).into()));
        };
        Ok(Some(Survey {
            vote,
            last: LogId { leader_id, index },
            purged,
            snapshot,
            damage,
            is_snapshot_damaged,
            is_end_damaged,
            committed: committed.into_iter().flatten().map(|id| id.index).max(),
            leaders,
        }))
    }
}

/// What has been read of a replica so far.
#[derive(Default)]
struct Scan {
    leaders: BTreeMap<LeaderId, u64>,
    damage: Option<CorruptRecord>,
}

impl Scan {
    fn note(&mut self, id: LogId) {
        let last = self.leaders.entry(id.leader_id).or_default();
        *last = id.index.max(*last);
    }

    /// None for a read that met damage, which is noted.
    fn past_damage<T>(&mut self, read: Result<T, ReadError>) -> Result<Option<T>, ReadError> {
        match read {
            Ok(found) => Ok(Some(found)),
            Err(ReadError::Corrupt(corrupt)) => {
                self.damage.get_or_insert(corrupt);
                Ok(None)
            }
            Err(error @ ReadError::Engine(_)) => Err(error),
        }
    }

    /// Notes the entries from `first` on, and returns whether the log may go on after the last of them. Each is read by
    /// its key, because an iterator cannot pass a damaged block.
    fn read_log(
        &mut self,
        records: &Records,
        shard: ShardId,
        first: u64,
    ) -> Result<bool, ReadError> {
        let end = self.past_damage(end_of_log(records, shard, first))?;
        let mut unreadable: u32 = 0;
        for index in first..end.unwrap_or(u64::MAX) {
            let entry = match entry_in(records, Family::Log, shard, index) {
                Ok(Some(entry)) => Ok(entry),
                Ok(None) if end.is_none() => break,
                Ok(None) => {
                    Err(records.corrupt(RecordId::LogEntry { shard, index }, Problem::Missing))
                }
                Err(error) => Err(error),
            };
            if let Some(entry) = self.past_damage(entry)? {
                self.note(entry.log_id);
                unreadable = 0;
            } else {
                unreadable = unreadable.saturating_add(1);
            }
            if end.is_none() && unreadable > MAX_HIDDEN_ENTRIES {
                break;
            }
        }
        Ok(end.is_none() || unreadable > 0)
    }
}

/// The index after the last key of a log; `first` if it is empty.
fn end_of_log(records: &Records, shard: ShardId, first: u64) -> Result<u64, ReadError> {
    let (lower, (_, upper)) = (log_entry::key(shard, first).to_vec(), shard_range(shard));
    let db = records.engine.read()?;
    let mut entries = db.iterate(Family::Log, lower, upper)?;
    entries.seek_to_last();
    let Some(key) = entries.key() else {
        records.check_end(RecordId::Log { shard }, entries.status())?;
        return Ok(first);
    };
    let last = log_entry::index_of(key);
    let last = last.map_err(|problem| records.corrupt(RecordId::Log { shard }, problem))?;
    Ok(last.saturating_add(1))
}
