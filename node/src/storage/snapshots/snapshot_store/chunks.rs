//! Cuts a snapshot into chunks while it is encoded, and stores them as one table file.
//!
//! Invariant: one chunk is in memory at a time. A whole snapshot is about as large as its shard's keys, for which a node
//! with a full cache has no room.

use std::{fs, path::Path};

use bytes::Bytes;
use lockstep_model::{ShardId, codec::Sink};

use super::Origin;
use crate::{
    process::crash,
    storage::{
        database::{
            engine::{Engine, EngineError, PutRecord},
            family::Family,
            records::{ReadError, Records},
        },
        snapshots::snapshot_record::{CHUNK_BYTES, SnapshotHead, chunk_key, encode_chunk},
    },
};

/// The bytes of a snapshot, or of a link of one. Never empty.
pub(crate) trait Content: Send + 'static {
    /// Appends them.
    fn write(self, out: &mut dyn Sink);
}

impl Content for Bytes {
    fn write(self, out: &mut dyn Sink) {
        out.extend_from_slice(&self);
    }
}

/// Stores chunks behind those that a head names, which must be full, and gives the head that names all.
pub(super) fn add_chunks(
    records: &Records,
    shard: ShardId,
    mut head: SnapshotHead,
    content: impl Content,
    scratch: &Path,
    origin: Origin,
) -> Result<SnapshotHead, ReadError> {
    let table = scratch.join(format!("snapshot-{shard}-{}.sst", head.generation.0));
    let written = Engine::write_table(&table, &records.cipher, |put| {
        let mut chunks = Chunks {
            shard,
            origin,
            head: &mut head,
            put,
            chunk: Vec::with_capacity(CHUNK_BYTES),
            outcome: Ok(()),
        };
        content.write(&mut chunks);
        chunks.store();
        chunks.outcome
    });
    if let Err(error) = written.and_then(|()| records.engine.adopt_table(Family::Snapshot, &table))
    {
        // What there is of it must not take the room that it lacked. It may not be there at all.
        let _ = fs::remove_file(&table);
        return Err(error.into());
    }
    Ok(head)
}

struct Chunks<'a, 'p> {
    shard: ShardId,
    origin: Origin,
    /// Names the chunks that are stored.
    head: &'a mut SnapshotHead,
    put: PutRecord<'p>,
    chunk: Vec<u8>,
    /// An encoder cannot be stopped: after an error, its bytes are dropped.
    outcome: Result<(), EngineError>,
}

impl Chunks<'_, '_> {
    fn store(&mut self) {
        if self.outcome.is_ok() && !self.chunk.is_empty() {
            let key = chunk_key(self.shard, self.head.generation, self.head.chunks);
            self.outcome = (self.put)(&key, encode_chunk(&key, &self.chunk));
            crash::point(self.origin.chunk_written());
            self.head.chunks = self.head.chunks.saturating_add(1);
            self.head.bytes += self.chunk.len() as u64;
        }
        self.chunk.clear();
    }
}

impl Sink for Chunks<'_, '_> {
    fn extend_from_slice(&mut self, mut bytes: &[u8]) {
        while let Some((fitting, rest)) = bytes.split_at_checked(CHUNK_BYTES - self.chunk.len()) {
            self.chunk.extend_from_slice(fitting);
            self.store();
            bytes = rest;
        }
        self.chunk.extend_from_slice(bytes);
    }
}
