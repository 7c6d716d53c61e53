//! What a node keeps on disk: one database, shared by all of its shards.
//!
//! | column family | keys | records |
//! |---|---|---|
//! | `log` | shard, index | the `place_record` of an entry in the `journal`; from earlier releases also `log_entry` |
//! | `place` | shard, index | `place_record` |
//! | `body` | shard, index | a `log_entry` that came with a snapshot, because bodies in it are alive |
//! | `vote` | shard, tag | `vote_record`, `log_mark`, `reach_record` |
//! | `snapshot` | shard, head or generation and number | `snapshot_record` |
//! | `meta` | name | `meta_record` |
//!
//! Every value is in the envelope of `record`: version, kind, payload, checksum over key and
//! value. All of it is written by one thread (`writer`) to the `journal` first, so that one sync serves
//! every shard that has something to write; reads go to memory (`tail`) or straight to the database.
//! Only the chunks of snapshots come another way (`snapshot_store`).
//!
//! Invariants: what was acknowledged is there after any crash, or an error says what is missing;
//! a damaged record is never served, and is replaced only by a good copy (`repair`); nothing is cut off or
//! skipped to make a start possible; one process uses a directory at a time.

mod bodies;
mod claim;
mod commit;
mod database;
mod directory;
mod drop_shard;
mod history;
pub mod identity;
mod log;
mod machine;
pub mod migration;
mod open;
pub mod outdated;
mod pace;
pub mod recover;
mod repair;
mod scrub;
mod snapshots;
mod succession;
mod survey;
mod verify;
mod volume;

#[cfg(test)]
mod tests;

use std::{io, path::PathBuf, sync::Arc};

use lockstep_envelope::{KeyId, Keyring};
use lockstep_model::ShardId;

pub use self::{
    bodies::{
        body_store::{BodyStore, LastEntry, READS_IN_A_ROW},
        pin::BodyPin,
    },
    claim::AlreadyOpen,
    commit::{
        beat::Beat,
        stats::{StorageCounts, StorageStats},
        writer::WriteFailed,
    },
    database::{
        cipher::KeyMismatch,
        corrupt::{CorruptRecord, RecordId},
        engine::EngineError,
        meta_record::{MAX_META_BYTES, MAX_NAME_BYTES, PutMetaError},
        record::Problem,
        records::ReadError,
    },
    directory::{
        epoch_file::{EpochFile, FoundEpoch},
        version_file::VersionFileError,
    },
    drop_shard::{DropShardError, HeldClosed},
    history::History,
    log::{
        ends::Ends,
        log_reader::{LogReader, LogUse, MAX_READ_BYTES, NotInLog},
        log_store::LogStore,
        tail::Hole,
    },
    machine::{
        DecodedBatches, DecodedGuard, Digest, EffectSink, MachineHandle, MachineStore, OutOfOrder,
        OutdatedSnapshot, SnapshotBuilder, UnreadableBatch, UnreadableSnapshot,
    },
    open::OpenError,
    repair::{LocalReplicas, MissingEntry, TableError},
    snapshots::{
        snapshot_store::{Incoming, SnapshotId, SnapshotUse},
        stored_snapshot::StoredSnapshot,
    },
    succession::{Replayed, StageError, Staged},
    survey::{Survey, SurveyError},
    verify::{Verified, VerifyError},
    volume::{
        budget::Budget,
        space::{Level, Space, watch as watch_space},
    },
};
use self::{
    bodies::{
        collector::{Collector, Shards},
        inline::InlineAllowance,
        kept_entries::KeptEntries,
    },
    claim::{Claims, Part},
    commit::writer::{Durability, Writer},
    database::records::Records,
    directory::format::Marked,
    log::log_reader::ShardLog,
    machine::Machines,
    pace::Pacing,
    snapshots::snapshot_store::SnapshotWorker,
};

/// What a node says whose storage has stopped.
pub const STORAGE_STOPPED: &str =
    "the storage has stopped after a failed write: see the log, and restart the node";

/// A shard could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenShardError {
    /// It is open.
    #[error(transparent)]
    AlreadyOpen(#[from] AlreadyOpen),
    /// Its records cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// An earlier write failed, or the storage is shut down.
    #[error(transparent)]
    Write(#[from] WriteFailed),
    /// The runtime is shutting down.
    #[error("the shard cannot be opened: {0}")]
    Io(#[from] io::Error),
}

/// What everything that is open shares. The last one to go ends the writer.
pub(crate) struct Shared {
    writer: Writer,
    /// Dropped after the writer, for which it may wait.
    collector: Collector,
    records: Records,
    space: Arc<Space>,
    stats: Arc<StorageStats>,
    pacing: Arc<Pacing>,
    claims: Claims,
    machines: Machines,
    shards: Arc<Shards>,
    /// The data directory.
    dir: PathBuf,
    /// Where table files are written before the database adopts them.
    scratch: PathBuf,
    marked: Marked,
    inline: InlineAllowance,
    snapshot_worker: SnapshotWorker,
    /// A node hashes one state at a time.
    hashing: Arc<tokio::sync::Mutex<()>>,
    /// It also captures one state at a time for a snapshot. The others would hold memory while they wait to be written.
    capturing: tokio::sync::Mutex<()>,
}

impl Shared {
    /// Which entries of a shard outlive its log.
    fn kept(&self, shard: ShardId) -> Arc<KeptEntries> {
        Arc::clone(self.shards.kept.lock().entry(shard).or_default())
    }
}

/// A node's storage. Cheap to clone; the directory stays locked until all clones, and all that was
/// opened through them, are gone.
#[derive(Clone)]
pub struct Storage {
    shared: Arc<Shared>,
}

impl std::fmt::Debug for Storage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Storage")
            .field("records", &self.shared.records)
            .finish_non_exhaustive()
    }
}

impl Storage {
    /// Opens the log of a shard; an empty one if it has none.
    ///
    /// # Errors
    /// Where it is open already, or a record of its ends cannot be read.
    pub async fn log_store(&self, shard: ShardId) -> Result<LogStore, OpenShardError> {
        let claim = self.shared.claims.take(shard, Part::Log)?;
        // An earlier store of the shard may have left something in the queue.
        self.shared.writer.barrier().await?;
        let records = self.shared.records.clone();
        let recover = move || ShardLog::recover(records, shard);
        let recovered = tokio::task::spawn_blocking(recover)
            .await
            .map_err(io::Error::other)?;
        let (log, committed) = recovered?;
        self.shared.shards.emptied.lock().remove(&shard);
        let purged = log.tail.lock().state().last_purged_log_id;
        let kept = self.shared.kept(shard);
        kept.opened(purged.map(|purged| purged.index));
        Ok(LogStore::new(
            log,
            committed,
            Arc::clone(&self.shared),
            kept,
            claim,
        ))
    }

    /// The oldest damage in a shard that is not repaired yet.
    #[must_use]
    pub fn corruption_of(&self, shard: ShardId) -> Option<CorruptRecord> {
        self.shared.records.damage.of(shard)
    }

    /// All damage that is not repaired yet.
    #[must_use]
    pub fn corruptions(&self) -> Vec<CorruptRecord> {
        self.shared.records.damage.all()
    }

    /// The id of the user's key that opens the directory; none if it is not encrypted.
    #[must_use]
    pub fn key_id(&self) -> Option<KeyId> {
        self.shared.records.cipher.key_id()
    }

    /// From now on the current one of these keys opens the directory. Blocks.
    ///
    /// # Errors
    /// If they lack the present key, or the disk fails.
    pub fn rotate_key(&self, keys: &Keyring) -> io::Result<()> {
        self.shared.records.cipher.rotate(keys)
    }

    /// The writer's counters.
    #[must_use]
    pub fn stats(&self) -> Arc<StorageStats> {
        Arc::clone(&self.shared.stats)
    }

    /// Syncs an empty group, so that the [counters](Self::stats) show the latency of an idle disk too.
    ///
    /// # Errors
    /// If the write fails.
    pub async fn probe_disk(&self) -> Result<(), WriteFailed> {
        let writer = &self.shared.writer;
        writer.write(Vec::new(), Durability::Synced).await
    }

    /// How much room its volume has.
    #[must_use]
    pub fn space(&self) -> Arc<Space> {
        Arc::clone(&self.shared.space)
    }

    /// The pace of its syncs.
    #[must_use]
    pub fn beat(&self) -> Arc<Beat> {
        Arc::clone(&self.shared.writer.beat)
    }

    /// Why nothing can be written, and what to do; none while it can.
    #[must_use]
    pub fn not_writing(&self) -> Option<String> {
        if self.has_stopped() {
            return Some(STORAGE_STOPPED.to_owned());
        }
        match self.shared.space.level() {
            Level::Ample | Level::Low => None,
            Level::Full => self.shared.space.problem(),
        }
    }

    /// True once a write has failed, or the writer or the collector has ended.
    #[must_use]
    pub fn has_stopped(&self) -> bool {
        self.shared.stats.read().failures > 0
            || self.shared.writer.has_ended()
            || self.shared.collector.has_ended()
    }

    /// Writes and syncs all that waits, and takes no more writes. To be called after the replicas
    /// have been shut down. The directory stays locked until everything that was opened is dropped.
    ///
    /// # Errors
    /// Where the last sync failed.
    pub async fn shutdown(&self) -> Result<(), io::Error> {
        self.shared.pacing.end();
        let thread = self.shared.writer.stop().await;
        let finish = move || -> Result<(), io::Error> {
            let ended = thread.map_or(Ok(Ok(())), std::thread::JoinHandle::join);
            Ok(ended.map_err(|_| io::Error::other("the storage writer panicked"))??)
        };
        tokio::task::spawn_blocking(finish)
            .await
            .map_err(io::Error::other)?
    }
}
