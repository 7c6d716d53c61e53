//! The current snapshot of one shard, on disk.
//!
//! A new snapshot is written beside the old one as a table file of its own, which RocksDB adopts
//! whole and durably: it passes neither through the journal nor through the memtables, so the logs'
//! syncs do not wait for it. Then one synced record, the head, switches to it. Then the
//! old one is removed.
//!
//! A large shard's checkpoint adds chunks to the current generation in the same way, and its head then names more.
//!
//! Invariant: after a crash at any point, the head names the old or the new snapshot
//! whole. Chunks that no head names are removed when the next snapshot is written, unless they are
//! being sent.

mod chunks;
mod decoding;
mod incoming;
mod spacing;
mod worker;

use std::{
    io,
    ops::Range,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use lockstep_model::{DecodeError, ShardId};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

pub use self::incoming::{Incoming, SnapshotId};
pub(crate) use self::{chunks::Content, worker::SnapshotWorker};
use self::{chunks::add_chunks, incoming::Partial, spacing::spacing};
use super::{
    sending::Sending,
    snapshot_record::{
        Generation, SnapshotHead, chunk_key, decode_chunk, decode_head, encode_head,
        generation_key, head_key, parse_chunk_key,
    },
    stored_snapshot::StoredSnapshot,
};
use crate::{
    process::{
        blocking::spawn_blocking,
        crash::{self, Point},
    },
    raft::types::{LogId, SnapshotMeta},
    storage::{
        Shared,
        bodies::kept_entries::Dead,
        claim::Claim,
        commit::writer::{Durability, MAX_BACKGROUND_OPS},
        database::{
            corrupt::RecordId,
            family::Family,
            op::Op,
            record::Problem,
            records::{ReadError, Records, shard_range},
        },
        log::{log_entry, log_mark::LogMark},
        volume::space::{Level, Space},
    },
};

/// Where a snapshot comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// It was taken of this replica's machine.
    Built,
    /// The leader sent it.
    Received,
}

impl Origin {
    const fn chunk_written(self) -> Point {
        match self {
            Self::Built => Point::SnapshotBuildChunk,
            Self::Received => Point::SnapshotInstallChunk,
        }
    }

    const fn all_written(self) -> Point {
        match self {
            Self::Built => Point::SnapshotSwitch,
            Self::Received => Point::SnapshotInstallSwitch,
        }
    }

    const fn switched(self) -> Point {
        match self {
            Self::Built => Point::SnapshotSwitched,
            Self::Received => Point::SnapshotInstallSwitched,
        }
    }
}

/// Whether a snapshot became the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kept {
    /// It did.
    Yes,
    /// A later one was there, or is being received.
    LaterOneExists,
}

/// See the module.
pub(crate) struct SnapshotStore {
    shard: ShardId,
    shared: Arc<Shared>,
    claim: Arc<Claim>,
    sending: Arc<Sending>,
    /// The size of the current one.
    bytes: Arc<AtomicU64>,
    /// What its state needs on disk, with the bodies that it refers to.
    live_bytes: Arc<AtomicU64>,
    /// How many cached keys it has.
    keys: Arc<AtomicU64>,
    /// Whether the last one could not be written.
    failed: Arc<AtomicBool>,
    /// One snapshot is written at a time. Between two transfers, this holds what the first has brought.
    writing: Arc<Mutex<Option<Partial>>>,
    /// Stops the latest transfer.
    transfer: parking_lot::Mutex<CancellationToken>,
}

impl SnapshotStore {
    /// Of a shard whose machine was claimed.
    pub(crate) fn new(shard: ShardId, shared: Arc<Shared>, claim: Claim) -> Self {
        Self {
            shard,
            shared,
            claim: Arc::new(claim),
            sending: Arc::default(),
            bytes: Arc::default(),
            live_bytes: Arc::default(),
            keys: Arc::default(),
            failed: Arc::default(),
            writing: Arc::default(),
            transfer: parking_lot::Mutex::default(),
        }
    }

    /// Makes a snapshot of this replica the current one, durably, unless a later one is. It does not wait for one that is
    /// being received: its content would keep the old state in memory.
    ///
    /// # Errors
    /// Where it could not be written; the old one is then still the current one.
    pub(crate) async fn save(
        &self,
        meta: SnapshotMeta,
        content: impl Content,
    ) -> Result<Kept, io::Error> {
        let Ok(mut partial) = self.writing.try_lock() else {
            return Ok(Kept::LaterOneExists);
        };
        *partial = None;
        let saved = self.save_alone(meta, content).await;
        self.failed.store(saved.is_err(), Ordering::Relaxed);
        saved
    }

    async fn save_alone(
        &self,
        meta: SnapshotMeta,
        content: impl Content,
    ) -> Result<Kept, io::Error> {
        let (shared, shard) = (Arc::clone(&self.shared), self.shard);
        let stored = self.shared.snapshot_worker.run(move || {
            store_chunks(
                &shared.records,
                shard,
                meta,
                content,
                &shared.scratch,
                Origin::Built,
            )
        });
        let Some(head) = stored.await?? else {
            return Ok(Kept::LaterOneExists);
        };
        self.switch(&head, Origin::Built, None).await
    }

    /// Appends a link to the current snapshot, durably, if that still covers the log up to `after`.
    ///
    /// # Errors
    /// As [`Self::save`]. The next one must then be whole.
    pub(crate) async fn extend(
        &self,
        after: Option<LogId>,
        meta: SnapshotMeta,
        link: impl Content,
    ) -> Result<Kept, io::Error> {
        let Ok(mut partial) = self.writing.try_lock() else {
            return Ok(Kept::LaterOneExists);
        };
        *partial = None;
        let (shared, shard) = (Arc::clone(&self.shared), self.shard);
        let stored = self.shared.snapshot_worker.run(move || {
            let current =
                current_head(&shared.records, shard)?.filter(|head| head.meta.last_log_id == after);
            current
                .map(|head| {
                    add_chunks(
                        &shared.records,
                        shard,
                        SnapshotHead { meta, ..head },
                        link,
                        &shared.scratch,
                        Origin::Built,
                    )
                })
                .transpose()
        });
        let saved = match stored.await? {
            Ok(Some(head)) => self.switch(&head, Origin::Built, None).await,
            Ok(None) => Ok(Kept::LaterOneExists),
            Err(error) => Err(error.into()),
        };
        self.failed.store(saved.is_err(), Ordering::Relaxed);
        saved
    }

    /// Makes a head the current one, whose chunks are durable. A received one replaces the log after `kept`.
    async fn switch(
        &self,
        head: &SnapshotHead,
        origin: Origin,
        kept: Option<u64>,
    ) -> Result<Kept, io::Error> {
        let (shard, size) = (self.shard, head.bytes);
        crash::point(origin.all_written());
        let generation = head.generation;
        let key = head_key(shard);
        let mut ops = vec![Op::Put(
            Family::Snapshot,
            key.to_vec(),
            encode_head(&key, head),
        )];
        if let (Origin::Received, Some(last)) = (origin, &head.meta.last_log_id) {
            ops.extend(forget_log(shard, kept, last));
        }
        self.shared.writer.write(ops, Durability::Synced).await?;
        crash::point(origin.switched());
        self.bytes.store(size, Ordering::Relaxed);
        self.sending.made();
        let removable = self.sending.removable(generation);
        self.remove(Generation::default()..removable).await?;
        Ok(Kept::Yes)
    }

    /// The state of the current snapshot needs so many bytes with its bodies, and has so many cached keys.
    pub(crate) fn refers_to(&self, bytes: u64, keys: u64) {
        self.live_bytes.store(bytes, Ordering::Relaxed);
        self.keys.store(keys, Ordering::Relaxed);
    }

    /// Deletes what a snapshot does not refer to any more. If a crash comes first, the trimmer does it.
    pub(crate) async fn delete(&self, dead: Dead) -> Result<(), io::Error> {
        let mut ops = dead.into_ops(self.shard).peekable();
        while ops.peek().is_some() {
            let piece = ops.by_ref().take(MAX_BACKGROUND_OPS).collect();
            self.shared.writer.write(piece, Durability::Ordered).await?;
        }
        Ok(())
    }

    /// What a shard's snapshots take, and hold up.
    pub(crate) fn usage(&self) -> SnapshotUse {
        SnapshotUse {
            sending: Arc::clone(&self.sending),
            bytes: Arc::clone(&self.bytes),
            live_bytes: Arc::clone(&self.live_bytes),
            keys: Arc::clone(&self.keys),
            failed: Arc::clone(&self.failed),
        }
    }

    /// True while no new snapshot should be made: one is on its way to a follower, or the last write was large
    /// and the log has grown by only so many bytes since. A disk that is nearly full does not wait for the log: only
    /// a new snapshot frees the room of bodies that are not needed any more.
    pub(crate) fn may_wait(&self, grown: u64, last_link: Option<u64>) -> bool {
        let size = last_link.unwrap_or_else(|| self.bytes.load(Ordering::Relaxed));
        let keys = self.keys.load(Ordering::Relaxed);
        let repeats = grown < spacing(size, keys, self.shared.space.spare());
        let has_room = self.shared.space.level() == Level::Ample;
        self.sending.holds() || (repeats && has_room && !self.sending.is_overruled())
    }

    /// The current snapshot, to be read piece by piece.
    pub(crate) async fn current(&self) -> Result<Option<StoredSnapshot>, io::Error> {
        let (records, shard) = (self.shared.records.clone(), self.shard);
        let (sending, claim) = (Arc::clone(&self.sending), Arc::clone(&self.claim));
        let find = move || -> Result<_, ReadError> {
            let pinned = sending.pin(|| current_head(&records, shard), |head| head.generation)?;
            Ok(pinned.map(|(head, pin)| StoredSnapshot::new(shard, head, records, pin, claim)))
        };
        Ok(spawn_blocking(find).await.map_err(io::Error::other)??)
    }

    /// The head of the current snapshot, as the replica is opened.
    pub(crate) async fn open(&self) -> Result<Option<SnapshotHead>, io::Error> {
        let (records, shard) = (self.shared.records.clone(), self.shard);
        let head = spawn_blocking(move || current_head(&records, shard));
        let head = head.await.map_err(io::Error::other)??;
        let size = head.as_ref().map_or(0, |head| head.bytes);
        self.bytes.store(size, Ordering::Relaxed);
        Ok(head)
    }

    /// The current snapshot, every record of it verified.
    #[cfg(test)]
    pub(crate) async fn load(&self) -> Result<Option<(SnapshotHead, Bytes)>, io::Error> {
        Ok(load(&self.shared.records, self.shard)?)
    }

    /// Reports that the content of a stored snapshot makes no sense.
    pub(crate) fn unreadable(&self, generation: Generation, error: &DecodeError) -> ReadError {
        let record = RecordId::Snapshot {
            shard: self.shard,
            generation: generation.0,
        };
        self.shared
            .records
            .corrupt(record, Problem::Content(error.to_string()))
    }

    async fn remove(&self, generations: Range<Generation>) -> Result<(), io::Error> {
        if generations.is_empty() {
            return Ok(());
        }
        let (records, shard) = (self.shared.records.clone(), self.shard);
        let from = generation_key(shard, generations.start);
        let to = generation_key(shard, generations.end);
        let range = (from.clone(), to.clone());
        let drop_tables = move || -> Result<bool, ReadError> {
            records.engine.drop_tables(Family::Snapshot, &from, &to)?;
            let db = records.engine.read()?;
            let mut rest = db.iterate(Family::Snapshot, from, to)?;
            rest.seek_to_first();
            Ok(rest.valid())
        };
        if spawn_blocking(drop_tables)
            .await
            .map_err(io::Error::other)??
        {
            let (from, to) = range;
            let rest = Op::DeleteRange(Family::Snapshot, from, to);
            self.shared
                .writer
                .write(vec![rest], Durability::Ordered)
                .await?;
        }
        Ok(())
    }
}

/// A log that a received snapshot takes the place of may have entries that were never committed. None of them may
/// be taken for one that the snapshot refers to, so they go in the moment in which it counts. Those up to `kept` are
/// committed, and the leader has not sent their bodies again.
fn forget_log(shard: ShardId, kept: Option<u64>, last: &LogId) -> [Op; 2] {
    let first = kept.map_or(0, |kept| kept.min(last.index).saturating_add(1));
    let key = LogMark::Purged.key(shard);
    [
        Op::DeleteRange(
            Family::Log,
            log_entry::key(shard, first).to_vec(),
            log_entry::key(shard, last.index.saturating_add(1)).to_vec(),
        ),
        Op::Put(
            Family::Vote,
            key.to_vec(),
            LogMark::Purged.encode(&key, last),
        ),
    ]
}

/// What a shard's snapshots take, and hold up. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SnapshotUse {
    sending: Arc<Sending>,
    bytes: Arc<AtomicU64>,
    live_bytes: Arc<AtomicU64>,
    keys: Arc<AtomicU64>,
    failed: Arc<AtomicBool>,
}

impl SnapshotUse {
    /// True if the last one could not be written.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Relaxed)
    }

    /// The size of the current one; 0 if there is none.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// What the state of the current one needs on disk, with its bodies.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        self.live_bytes.load(Ordering::Relaxed)
    }

    /// Bytes by which the log should grow before the next one; 0 if the current one is small.
    #[must_use]
    pub fn spacing(&self, space: &Space) -> u64 {
        let keys = self.keys.load(Ordering::Relaxed);
        spacing(self.bytes(), keys, space.spare())
    }

    /// True while no new one should be made, because one is on its way to a follower.
    #[must_use]
    pub fn is_sending(&self) -> bool {
        self.sending.holds()
    }

    /// The next one is made although one is on its way, or the log has hardly grown.
    pub fn overrule(&self) {
        self.sending.overrule();
    }
}

/// Stores the chunks of a new generation and gives the head that is to name them; none if the
/// current snapshot is a later one.
pub(crate) fn store_chunks(
    records: &Records,
    shard: ShardId,
    meta: SnapshotMeta,
    content: impl Content,
    scratch: &Path,
    origin: Origin,
) -> Result<Option<SnapshotHead>, ReadError> {
    let empty = begin_generation(records, shard, meta)?;
    let stored = empty.map(|empty| add_chunks(records, shard, empty, content, scratch, origin));
    stored.transpose()
}

/// The head of a new generation, without chunks; none if the current snapshot is a later one.
fn begin_generation(
    records: &Records,
    shard: ShardId,
    meta: SnapshotMeta,
) -> Result<Option<SnapshotHead>, ReadError> {
    let current = current_head(records, shard)?;
    if current
        .as_ref()
        .is_some_and(|head| head.meta.last_log_id > meta.last_log_id)
    {
        return Ok(None);
    }
    let latest = latest_generation(records, shard)?;
    let generation = latest
        .max(current.map_or_else(Generation::default, |head| head.generation))
        .next();
    Ok(Some(SnapshotHead {
        generation,
        chunks: 0,
        bytes: 0,
        meta,
    }))
}

pub(crate) fn current_head(
    records: &Records,
    shard: ShardId,
) -> Result<Option<SnapshotHead>, ReadError> {
    records.get(
        Family::Snapshot,
        &head_key(shard),
        RecordId::SnapshotHead { shard },
        decode_head,
    )
}

/// The highest generation that has a chunk, whether or not a head names it.
fn latest_generation(records: &Records, shard: ShardId) -> Result<Generation, ReadError> {
    let record = || RecordId::SnapshotHead { shard };
    let from = generation_key(shard, Generation::default());
    let (_, to) = shard_range(shard);
    let db = records.engine.read()?;
    let mut chunks = db.iterate(Family::Snapshot, from, to)?;
    chunks.seek_to_last();
    let Some(key) = chunks.key() else {
        records.check_end(record(), chunks.status())?;
        return Ok(Generation::default());
    };
    let (generation, _) =
        parse_chunk_key(key).map_err(|problem| records.corrupt(record(), problem))?;
    Ok(generation)
}

/// Reads the current snapshot. One iterator sees head and chunks as they were at one moment.
pub(crate) fn load(
    records: &Records,
    shard: ShardId,
) -> Result<Option<(SnapshotHead, Bytes)>, ReadError> {
    let head_record = || RecordId::SnapshotHead { shard };
    let (from, to) = shard_range(shard);
    let db = records.engine.read()?;
    let mut found = db.iterate(Family::Snapshot, from, to)?;
    let key = head_key(shard);
    found.seek(key);
    let Some((_, value)) = found.item().filter(|(found, _)| *found == key) else {
        records.check_end(head_record(), found.status())?;
        return Ok(None);
    };
    let head = records
        .cipher
        .unseal(&key, value)
        .and_then(|value| decode_head(&key, &value))
        .map_err(|problem| records.corrupt(head_record(), problem))?;

    let mut bytes = Vec::with_capacity(usize::try_from(head.bytes).unwrap_or(0));
    found.seek(generation_key(shard, head.generation));
    for number in 0..head.chunks {
        let record = || RecordId::chunk(shard, head.generation, number);
        let key = chunk_key(shard, head.generation, number);
        let Some((_, value)) = found.item().filter(|(found, _)| *found == key) else {
            records.check_end(record(), found.status())?;
            return Err(records.corrupt(record(), Problem::Missing));
        };
        let value = records
            .cipher
            .unseal(&key, value)
            .map_err(|problem| records.corrupt(record(), problem))?;
        let chunk =
            decode_chunk(&key, &value).map_err(|problem| records.corrupt(record(), problem))?;
        bytes.extend_from_slice(chunk);
        found.next();
    }
    if bytes.len() as u64 != head.bytes {
        let problem = Problem::Malformed("its chunks do not add up to its size");
        return Err(records.corrupt(head_record(), problem));
    }
    Ok(Some((head, bytes.into())))
}
