//! Reads the bodies of messages out of the log entries that brought them.
//!
//! Invariant: what is given out is what the publisher sent, or an error; a body that is not there is none. Whoever
//! needed it asks the machine again: a message that was settled meanwhile has no body.

use std::{fs, io, sync::Arc};

use lockstep_model::{LogIndex, ShardId, body::BodyRef};
use tokio::{sync::Semaphore, task::spawn_blocking};

use super::{kept_entries::KeptEntries, recent_entries::RecentEntries};
use crate::{
    process::crash::{self, Point},
    raft::{
        batch_bytes::BatchBytes,
        types::{Entry, Payload},
    },
    storage::{
        Storage,
        database::{
            corrupt::RecordId,
            engine::{Engine, EngineError},
            family::Family,
            record::Problem,
            records::{ReadError, Records, shard_range},
        },
        log::{log_entry, log_reader::ShardLog, tail::Found},
    },
};

/// How many bytes of entries are in memory while they are copied.
const PIECE_BYTES: usize = 8 << 20;

/// Entries of a shard that are read from disk at once. Each is read whole for one body, and may have a mebibyte.
const READS_AT_ONCE: usize = 8;

/// The bodies of one shard. Cheap to clone.
#[derive(Clone, Debug)]
pub struct BodyStore {
    log: Arc<ShardLog>,
    kept: Arc<KeptEntries>,
    recent: Arc<RecentEntries>,
    reads: Arc<Semaphore>,
}

impl BodyStore {
    pub(crate) fn new(log: Arc<ShardLog>, kept: Arc<KeptEntries>) -> Self {
        Self {
            log,
            kept,
            recent: Arc::default(),
            reads: Arc::new(Semaphore::new(READS_AT_ONCE)),
        }
    }

    /// The content of the entry that has a body, to be asked for it and its neighbours; none if the body is gone.
    ///
    /// # Errors
    /// If it is damaged, or cannot be read.
    pub async fn content(&self, body: &BodyRef) -> Result<Option<BatchBytes>, io::Error> {
        let content = self.content_of(body.index).await?;
        Ok(content.filter(|content| !content.has_dropped(body.ordinal)))
    }

    async fn content_of(&self, LogIndex(index): LogIndex) -> Result<Option<BatchBytes>, io::Error> {
        if let Some(content) = self.recent.get(index) {
            return Ok(Some(content));
        }
        let _turn = self.reads.acquire().await.map_err(io::Error::other)?;
        // Those that have waited often want the same entry.
        if let Some(content) = self.recent.get(index) {
            return Ok(Some(content));
        }
        let entry = self.entry(index).await?;
        Ok(entry.and_then(|entry| match entry.payload {
            Payload::Normal(content) => {
                self.recent.add(index, content.clone());
                Some(content)
            }
            Payload::Blank | Payload::Membership(_) => None,
        }))
    }

    /// An entry, purged or not, if it is still here.
    ///
    /// # Errors
    /// If it is damaged, or cannot be read.
    pub async fn entry(&self, index: u64) -> Result<Option<Entry>, io::Error> {
        let recent = self.log.tail.lock().read(index, index.saturating_add(1), 1);
        if let Found::InMemory(mut entries) = recent
            && let Some(entry) = entries.pop()
        {
            return Ok(Some(entry));
        }
        let (records, shard) = (self.log.records.clone(), self.log.shard);
        let read = move || stored_entry(&records, shard, index);
        Ok(spawn_blocking(read).await.map_err(io::Error::other)??)
    }

    /// Frees the memory of entries that were read, or written before the last call. They are read from disk then.
    pub fn forget_old(&self) {
        self.log.tail.lock().forget_old();
        self.recent.clear();
    }

    /// The entries after one that a snapshot up to `last` needs, ascending. None if that snapshot is so new that they
    /// are not known yet.
    #[must_use]
    pub fn kept_after(&self, index: u64, last: u64) -> Option<Vec<u64>> {
        self.kept.after(index, last)
    }
}

impl Storage {
    /// Keeps entries that a snapshot refers to, durably. They are ascending, and committed.
    ///
    /// # Errors
    /// If the disk fails; none of them is then kept.
    pub async fn keep_entries(&self, shard: ShardId, entries: Vec<Entry>) -> Result<(), io::Error> {
        if entries.is_empty() {
            return Ok(());
        }
        self.shared.kept(shard).received();
        let shared = Arc::clone(&self.shared);
        let write = move || -> Result<(), EngineError> {
            let first = entries.first().map_or(0, |entry| entry.log_id.index);
            let table = shared.scratch.join(format!("bodies-{shard}-{first}.sst"));
            let written = Engine::write_table(&table, &shared.records.cipher, |put| {
                entries.iter().try_for_each(|entry| {
                    let key = log_entry::key(shard, entry.log_id.index);
                    put(&key, log_entry::encode(&key, entry))
                })
            });
            let adopted =
                written.and_then(|()| shared.records.engine.adopt_table(Family::Body, &table));
            match &adopted {
                Ok(()) => crash::point(Point::SnapshotInstallBodies),
                Err(_) => {
                    // What there is of it must not take the room that it lacked.
                    let _ = fs::remove_file(&table);
                }
            }
            adopted
        };
        Ok(spawn_blocking(write).await.map_err(io::Error::other)??)
    }

    /// Keeps those entries of another node's directory that a shard's state refers to. Both nodes are stopped.
    ///
    /// # Errors
    /// If one of them is missing or damaged, or the disk fails.
    pub async fn copy_entries(
        &self,
        from: &Self,
        shard: ShardId,
        entries: &[LogIndex],
    ) -> Result<(), io::Error> {
        let mut piece = Vec::new();
        let mut bytes = 0;
        for LogIndex(index) in entries.iter().copied() {
            let records = from.shared.records.clone();
            let read = move || {
                let missing = || {
                    let record = RecordId::LogEntry { shard, index };
                    records.corrupt(record, Problem::Missing)
                };
                stored_entry(&records, shard, index)?.ok_or_else(missing)
            };
            let entry = spawn_blocking(read).await.map_err(io::Error::other)??;
            bytes += log_entry::size_in_memory(&entry);
            piece.push(entry);
            if bytes >= PIECE_BYTES {
                self.keep_entries(shard, std::mem::take(&mut piece)).await?;
                bytes = 0;
            }
        }
        self.keep_entries(shard, piece).await
    }

    /// The last entry that came for a snapshot; 0 if none did.
    ///
    /// # Errors
    /// If it cannot be read.
    pub async fn last_kept_entry(&self, shard: ShardId) -> Result<u64, io::Error> {
        let records = self.shared.records.clone();
        let read = move || last_received(&records, shard);
        Ok(spawn_blocking(read).await.map_err(io::Error::other)??)
    }
}

/// Reads an entry from the disk: from what came with a snapshot, or from the log.
///
/// What came with a snapshot goes first, because it is committed. The log may have another entry of the same
/// index, which was never committed: a follower keeps what the snapshot refers to when it purges its log.
pub(crate) fn stored_entry(
    records: &Records,
    shard: ShardId,
    index: u64,
) -> Result<Option<Entry>, ReadError> {
    let key = log_entry::key(shard, index);
    let record = || RecordId::LogEntry { shard, index };
    let pinned = records.segments.pin();
    for family in [Family::Body, Family::Log] {
        let found = records.engine.get(family, &key);
        if let Some(value) = found.map_err(|error| records.failed(record(), error))? {
            return records.entry(&pinned, record(), &key, &value).map(Some);
        }
    }
    Ok(None)
}

/// True if entries came with a snapshot, whether it was installed or not.
pub(crate) fn has_received_entries(records: &Records, shard: ShardId) -> Result<bool, ReadError> {
    Ok(last_received(records, shard)? > 0)
}

/// The last entry that came with a snapshot; 0 if none did. They come in ascending order, so all before it that
/// the snapshot referred to are here, or have died since.
pub(crate) fn last_received(records: &Records, shard: ShardId) -> Result<u64, ReadError> {
    let (from, to) = shard_range(shard);
    let mut entries = records.engine.iterate(Family::Body, from, to)?;
    entries.seek_to_last();
    let record = || RecordId::Log { shard };
    match entries.key() {
        Some(key) => log_entry::index_of(key).map_err(|problem| records.corrupt(record(), problem)),
        None => records.check_end(record(), entries.status()).map(|()| 0),
    }
}
