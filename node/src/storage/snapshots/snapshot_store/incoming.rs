//! A snapshot on its way from a leader. It goes to disk as it arrives, as a generation that no head names yet.
//!
//! Invariants: a shard has at most one, with less than [`TABLE_BYTES`] and one message in memory. Only the latest
//! transfer adds to it. An interrupted one is kept until another snapshot is received or built.

use std::{io, sync::Arc, sync::atomic::Ordering};

use bytes::Bytes;
use lockstep_model::{DecodeError, codec::Reader, snapshot};
use tokio::sync::OwnedMutexGuard;
use tokio_util::sync::CancellationToken;

use super::{Origin, SnapshotStore, add_chunks, begin_generation, current_head};
use crate::{
    process::blocking::spawn_blocking,
    raft::types::SnapshotMeta,
    storage::{
        database::records::ReadError,
        machine::{OutdatedSnapshot, UnreadableSnapshot},
        pace::Suspension,
        snapshots::snapshot_record::{CHUNK_BYTES, Generation, SnapshotHead},
    },
};

/// Bytes that are gathered for one table file.
const TABLE_BYTES: usize = 4 * CHUNK_BYTES;

/// Tells a snapshot from any other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotId {
    /// What it covers.
    pub meta: SnapshotMeta,
    /// Its size.
    pub bytes: u64,
    /// Its last four bytes.
    pub checksum: u32,
}

/// The beginning of a snapshot.
pub(super) struct Partial {
    id: SnapshotId,
    /// Names the chunks that are on disk.
    head: SnapshotHead,
    /// What has come after those.
    buffer: Vec<u8>,
}

/// The right to add to a shard's incoming snapshot. No other is written while it exists.
pub struct Incoming {
    store: Arc<SnapshotStore>,
    /// None after a failure.
    partial: OwnedMutexGuard<Option<Partial>>,
    superseded: CancellationToken,
    /// It is written by the thread that builds snapshots, and replaces a state that a digest may hold.
    _unpaced: Suspension,
}

fn discarded() -> io::Error {
    io::Error::other("the beginning of the snapshot was discarded")
}

impl SnapshotStore {
    /// Continues the incoming snapshot if it is this one, and else starts over. An earlier transfer is told to stop.
    ///
    /// # Errors
    /// If a later transfer has begun meanwhile, the current snapshot is newer, or the disk fails.
    pub(in crate::storage) async fn receive(
        self: &Arc<Self>,
        id: SnapshotId,
    ) -> io::Result<Incoming> {
        let unpaced = self.shared.pacing.suspend();
        let superseded = CancellationToken::new();
        std::mem::replace(&mut *self.transfer.lock(), superseded.clone()).cancel();
        let mut partial = Arc::clone(&self.writing).lock_owned().await;
        if superseded.is_cancelled() {
            return Err(io::Error::other("another transfer has taken over"));
        }
        if partial.as_ref().is_none_or(|partial| partial.id != id) {
            *partial = None;
            let head = self.begin(id.meta.clone()).await?;
            let buffer = Vec::new();
            *partial = Some(Partial { id, head, buffer });
        }
        Ok(Incoming {
            store: Arc::clone(self),
            partial,
            superseded,
            _unpaced: unpaced,
        })
    }

    /// The head of a new generation. What earlier transfers have left is removed, because this one needs the room.
    async fn begin(&self, meta: SnapshotMeta) -> io::Result<SnapshotHead> {
        let (records, shard) = (self.shared.records.clone(), self.shard);
        let find = move || -> Result<_, ReadError> {
            let current = current_head(&records, shard)?.map(|head| head.generation);
            Ok((current, begin_generation(&records, shard, meta)?))
        };
        let (current, head) = spawn_blocking(find).await.map_err(io::Error::other)??;
        let outdated = || io::Error::new(io::ErrorKind::InvalidInput, OutdatedSnapshot { shard });
        let head = head.ok_or_else(outdated)?;
        let first = current.map_or_else(Generation::default, Generation::next);
        self.remove(first..head.generation).await?;
        Ok(head)
    }
}

impl Incoming {
    /// How many bytes are here.
    #[must_use]
    pub fn received(&self) -> u64 {
        let partial = self.partial.as_ref();
        partial.map_or(0, |partial| {
            partial.head.bytes + partial.buffer.len() as u64
        })
    }

    /// Cancelled when a later transfer waits for this one to end.
    #[must_use]
    pub fn superseded(&self) -> CancellationToken {
        self.superseded.clone()
    }

    /// Adds the next bytes. Must be awaited to its end.
    ///
    /// # Errors
    /// If the disk fails; all that has come is then discarded.
    pub async fn add(&mut self, bytes: &[u8]) -> io::Result<()> {
        let received = self.received() + bytes.len() as u64;
        let partial = self.partial.as_mut().ok_or_else(discarded)?;
        partial.buffer.extend_from_slice(bytes);
        let count = match partial.buffer.len() {
            all if received >= partial.id.bytes => all,
            all if all >= TABLE_BYTES => all - all % CHUNK_BYTES,
            _ => return Ok(()),
        };
        let rest = partial.buffer.split_off(count);
        let table = Bytes::from(std::mem::replace(&mut partial.buffer, rest));
        let (shared, shard) = (Arc::clone(&self.store.shared), self.store.shard);
        let head = partial.head.clone();
        let worker = &self.store.shared.snapshot_worker;
        let stored = worker.run(move || {
            let (records, scratch) = (&shared.records, &shared.scratch);
            add_chunks(records, shard, head, table, scratch, Origin::Received)
        });
        match stored.await.and_then(|stored| Ok(stored?)) {
            Ok(head) => {
                partial.head = head;
                Ok(())
            }
            Err(error) => Err(self.discard(error).await),
        }
    }

    /// Checks the whole snapshot, as it is on disk, against its checksum.
    ///
    /// # Errors
    /// If that is wrong; all that has come is then discarded.
    pub async fn verify(&mut self) -> io::Result<()> {
        self.decode(snapshot::check).await
    }

    /// Has `decode` read the whole snapshot, and discards it if that fails.
    pub(in crate::storage) async fn decode<T: Send + 'static>(
        &mut self,
        decode: impl FnOnce(Reader<'static>) -> Result<T, DecodeError> + Send + 'static,
    ) -> io::Result<T> {
        let head = &self.partial.as_ref().ok_or_else(discarded)?.head;
        let shard = self.store.shard;
        let error = match self.store.decode(head, decode).await {
            Ok(Ok(decoded)) => return Ok(decoded),
            Ok(Err(error)) => io::Error::new(
                io::ErrorKind::InvalidData,
                UnreadableSnapshot { shard, error },
            ),
            Err(error) => error,
        };
        Err(self.discard(error).await)
    }

    /// Makes it the current snapshot, durably, and gives its size. The log's entries up to `kept` stay.
    pub(in crate::storage) async fn switch(&mut self, kept: Option<u64>) -> io::Result<u64> {
        let Partial { head, .. } = self.partial.take().ok_or_else(discarded)?;
        self.store.switch(&head, Origin::Received, kept).await?;
        self.store.failed.store(false, Ordering::Relaxed);
        Ok(head.bytes)
    }

    /// Frees its room, and returns the error that made it useless.
    async fn discard(&mut self, cause: io::Error) -> io::Error {
        if let Some(Partial { head, .. }) = self.partial.take() {
            // After a failure here, the next snapshot removes it.
            let _ = self
                .store
                .remove(head.generation..head.generation.next())
                .await;
        }
        cause
    }
}
