//! One shard's log and vote, as Raft reads them.
//!
//! Invariant: a read sees the log as it was at one moment: the whole requested range without a gap,
//! or an error. Recent entries come from memory, older ones from the engine. The engine's view is
//! fixed while the tail is locked, so no purge or truncation can come between the two.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
    sync::Arc,
    time::Duration,
};

use futures::{Stream, TryStreamExt, stream};
use lockstep_model::ShardId;
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::Mutex;

use super::{
    log_entry,
    log_mark::LogMark,
    log_sizes::LogSizes,
    place_record, reach_record,
    tail::{Found, Tail},
    vote_record,
};
use crate::{
    process::blocking::spawn_blocking,
    raft::types::{Entry, LogId, TypeConfig, Vote},
    storage::database::{
        corrupt::{CorruptRecord, RecordId},
        family::Family,
        op::Op,
        record::Problem,
        records::{ReadError, Records, shard_range},
    },
};

/// Most bytes of one read for replication (or one entry, if that is larger): about one message to a
/// follower.
pub const MAX_READ_BYTES: usize = 1 << 20;

/// How long replication to a follower pauses at a damaged entry. Most repairs take less.
const DAMAGE_BACKOFF: Duration = Duration::from_millis(100);

/// An entry that has to be read is not in the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "log entry {index} of shard {shard} is to be applied, and the log has entries {} to {} only: the replica \
     stops, because what it would go on with is not its shard's state",
    .has.start,
    .has.end.saturating_sub(1)
)]
pub struct NotInLog {
    /// Whose log.
    pub shard: ShardId,
    /// The entry.
    pub index: u64,
    /// What the log has.
    pub has: Range<u64>,
}

/// What the writer and the readers of a shard's log share.
#[derive(Debug)]
pub(crate) struct ShardLog {
    pub(crate) shard: ShardId,
    pub(crate) records: Records,
    pub(crate) tail: Mutex<Tail>,
    pub(crate) sizes: Mutex<LogSizes>,
    pub(crate) vote: Mutex<Option<Vote>>,
    /// How far the log of an earlier replica on this node reached.
    pub(crate) reach: Option<LogId>,
}

impl ShardLog {
    /// Finds the ends of a shard's log, its vote, its commit mark, and the sizes of its entries.
    /// This reads the whole log once, as applying it again does.
    pub(crate) fn recover(
        records: Records,
        shard: ShardId,
    ) -> Result<(Self, Option<LogId>), ReadError> {
        let vote = records.get(
            Family::Vote,
            &vote_record::key(shard),
            RecordId::Vote { shard },
            vote_record::decode,
        )?;
        let purged = records.get(
            Family::Vote,
            &LogMark::Purged.key(shard),
            RecordId::Purged { shard },
            |key, value| LogMark::Purged.decode(key, value),
        )?;
        let committed = records.get(
            Family::Vote,
            &LogMark::Committed.key(shard),
            RecordId::Committed { shard },
            |key, value| LogMark::Committed.decode(key, value),
        )?;
        let reach = records.get(
            Family::Vote,
            &reach_record::key(shard),
            RecordId::Reach { shard },
            reach_record::decode,
        )?;
        let ends = find_ends(&records, shard, purged)?;
        let (first, last) = match ends {
            Some((first, last)) => (first, Some(last)),
            None => (
                purged.map_or(0, |purged| purged.index.saturating_add(1)),
                None,
            ),
        };
        let tail = Mutex::new(Tail::of_written(purged, last, first));
        let sizes = Mutex::new(measure(&records, shard, first)?);
        Ok((
            Self {
                shard,
                records,
                tail,
                sizes,
                vote: Mutex::new(vote),
                reach,
            },
            committed,
        ))
    }

    /// Counts appended entries; `next` is the index after the last one.
    pub(crate) fn grown(&self, next: u64, entries: &[Op]) {
        let mut sizes = self.sizes.lock();
        let first = next.saturating_sub(entries.len() as u64);
        for (index, entry) in (first..).zip(entries) {
            sizes.push(index, entry.bytes());
        }
    }

    /// The entries of `from..to` that the log has, as many as fit into `limit` bytes, but at least
    /// one.
    async fn read(
        self: &Arc<Self>,
        from: u64,
        to: u64,
        limit: usize,
    ) -> Result<Vec<Entry>, io::Error> {
        let found = self.tail.lock().read(from, to, limit);
        match found {
            Found::InMemory(entries) => Ok(entries),
            Found::Below { .. } => {
                let log = Arc::clone(self);
                let read = move || log.read_blocking(from, to, limit);
                Ok(spawn_blocking(read).await.map_err(io::Error::other)??)
            }
        }
    }

    /// Like [`ShardLog::read`], but what is not there at `from` is an error.
    async fn read_all_of(
        self: &Arc<Self>,
        from: u64,
        to: u64,
        limit: usize,
    ) -> Result<Vec<Entry>, io::Error> {
        let entries = self.read(from, to, limit).await?;
        if entries.first().map(|entry| entry.log_id.index) == Some(from) {
            return Ok(entries);
        }
        let missing = NotInLog {
            shard: self.shard,
            index: from,
            has: self.tail.lock().indexes(),
        };
        Err(io::Error::new(io::ErrorKind::InvalidData, missing))
    }

    /// Like [`ShardLog::read`], on a thread that may wait for the disk.
    pub(crate) fn read_blocking(
        &self,
        from: u64,
        to: u64,
        limit: usize,
    ) -> Result<Vec<Entry>, ReadError> {
        let pinned = self.records.segments.pin();
        let db = self.records.engine.read()?;
        let tail = self.tail.lock();
        let (from, to, then) = match tail.read(from, to, limit) {
            Found::InMemory(entries) => return Ok(entries),
            Found::Below { from, to, then } => (from, to, then),
        };
        let (lower, upper) = (
            log_entry::key(self.shard, from).to_vec(),
            log_entry::key(self.shard, to).to_vec(),
        );
        let mut records = db.iterate(Family::Log, lower, upper)?;
        drop(tail);

        let id = |index| RecordId::LogEntry {
            shard: self.shard,
            index,
        };
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut next = from;
        records.seek_to_first();
        while let Some((key, value)) = records.item() {
            if bytes >= limit {
                return Ok(entries);
            }
            let entry = self.records.entry(&pinned, id(next), key, value)?;
            if entry.log_id.index != next {
                return Err(self.records.corrupt(id(next), Problem::Missing));
            }
            bytes = bytes.saturating_add(log_entry::size_in_memory(&entry));
            next = next.saturating_add(1);
            entries.push(entry);
            records.next();
        }
        self.records.check_end(id(next), records.status())?;
        if next != to {
            return Err(self.records.corrupt(id(next), Problem::Missing));
        }
        for entry in then {
            if bytes >= limit {
                break;
            }
            bytes = bytes.saturating_add(log_entry::size_in_memory(&entry));
            entries.push(entry);
        }
        Ok(entries)
    }
}

/// The first index and the last log id of a shard's log, if it has entries. Looks only above the
/// purge mark, and so never walks over deleted entries.
pub(in crate::storage) fn find_ends(
    records: &Records,
    shard: ShardId,
    purged: Option<LogId>,
) -> Result<Option<(u64, LogId)>, ReadError> {
    let in_log = || RecordId::Log { shard };
    let start = purged.map_or(0, |purged| purged.index.saturating_add(1));
    let (_, upper) = shard_range(shard);
    let lower = log_entry::key(shard, start).to_vec();
    let pinned = records.segments.pin();
    let db = records.engine.read()?;
    let mut entries = db.iterate(Family::Log, lower, upper)?;

    entries.seek_to_first();
    let Some(key) = entries.key() else {
        records.check_end(in_log(), entries.status())?;
        return Ok(None);
    };
    let first = log_entry::index_of(key).map_err(|problem| records.corrupt(in_log(), problem))?;
    if purged.is_some() && first != start {
        let missing = RecordId::LogEntry {
            shard,
            index: start,
        };
        return Err(records.corrupt(missing, Problem::Missing));
    }
    entries.seek_to_last();
    let Some((key, value)) = entries.item() else {
        records.check_end(in_log(), entries.status())?;
        return Err(records.corrupt(in_log(), Problem::Missing));
    };
    let index = log_entry::index_of(key).map_err(|problem| records.corrupt(in_log(), problem))?;
    let last = records.entry(&pinned, RecordId::LogEntry { shard, index }, key, value)?;
    Ok(Some((first, last.log_id)))
}

/// The sizes of the entries from one on.
fn measure(records: &Records, shard: ShardId, first: u64) -> Result<LogSizes, ReadError> {
    let in_log = || RecordId::Log { shard };
    let (_, upper) = shard_range(shard);
    let lower = log_entry::key(shard, first).to_vec();
    let db = records.engine.read()?;
    let mut entries = db.iterate(Family::Log, lower, upper)?;
    let mut sizes = LogSizes::default();
    entries.seek_to_first();
    while let Some((key, value)) = entries.item() {
        let index =
            log_entry::index_of(key).map_err(|problem| records.corrupt(in_log(), problem))?;
        // Whoever reads the entry reports a damaged place.
        let place = place_record::find(key, value).ok().flatten();
        let length = place.map_or(value.len(), |place| place.length as usize);
        sizes.push(index, key.len() + length);
        entries.next();
    }
    records.check_end(in_log(), entries.status())?;
    Ok(sizes)
}

/// What a shard's log takes on disk. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LogUse(Arc<ShardLog>);

impl LogUse {
    pub(crate) const fn new(log: Arc<ShardLog>) -> Self {
        Self(log)
    }

    /// All of it.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.sizes.lock().sum()
    }

    /// What comes after an index.
    #[must_use]
    pub fn bytes_above(&self, index: Option<u64>) -> u64 {
        self.0.sizes.lock().above(index)
    }

    /// The last index to purge if at most this many bytes should stay; `None` if everything may
    /// stay.
    #[must_use]
    pub fn surplus(&self, keep: u64) -> Option<u64> {
        self.0.sizes.lock().surplus(keep)
    }
}

/// Reads one shard's log. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LogReader {
    log: Arc<ShardLog>,
}

impl LogReader {
    pub(crate) const fn new(log: Arc<ShardLog>) -> Self {
        Self { log }
    }
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let Range { start, end } = half_open(&range, 0..u64::MAX);
        self.log.read(start, end, usize::MAX).await
    }

    /// Nothing if `start` is purged, which can happen under a stream that Raft has already given up. openraft would send
    /// later entries as if they followed the one before `start`; for none it sends a heartbeat.
    ///
    /// Nothing, too, while an entry is damaged: an error would stop the replica, which can go on until it is repaired.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let entries = match self.log.read(start, end, MAX_READ_BYTES).await {
            Err(error) if CorruptRecord::behind(&error).is_some() => {
                tokio::time::sleep(DAMAGE_BACKOFF).await;
                Vec::new()
            }
            read => read?,
        };
        let follows = entries
            .first()
            .is_some_and(|first| first.log_id.index == start);
        Ok(if follows { entries } else { Vec::new() })
    }

    /// Reads as it is consumed, [`MAX_READ_BYTES`] at a time, so the log that a restarted replica
    /// applies need not fit into memory. When the stream ends openraft takes the whole range for
    /// applied, so a missing entry is an error.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let log = Arc::clone(&self.log);
        let Range { start, end } = half_open(&range, log.tail.lock().indexes());
        let pieces = stream::try_unfold(start, move |from| {
            let log = Arc::clone(&log);
            async move {
                if from >= end {
                    return Ok(None);
                }
                let entries = log.read_all_of(from, end, MAX_READ_BYTES).await?;
                let next = from.saturating_add(entries.len() as u64);
                Ok::<_, io::Error>(Some((entries, next)))
            }
        });
        pieces
            .map_ok(|entries| stream::iter(entries.into_iter().map(Ok)))
            .try_flatten()
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(*self.log.vote.lock())
    }
}

/// A range whose open ends are those of `all`.
fn half_open(range: &impl RangeBounds<u64>, all: Range<u64>) -> Range<u64> {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => all.start,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => all.end,
    };
    from..to
}
