//! Decodes a snapshot straight from its chunks on disk.
//!
//! Invariant: one chunk is in memory at a time, so restoring a shard takes little more memory than its state.

use std::{io, sync::Arc};

use lockstep_model::{
    DecodeError, ShardId,
    codec::{Reader, Source},
};
use parking_lot::Mutex;

use super::SnapshotStore;
use crate::{
    process::blocking::spawn_blocking,
    storage::{
        database::{
            corrupt::RecordId,
            family::Family,
            record::Problem,
            records::{ReadError, Records},
        },
        snapshots::snapshot_record::{
            CHUNK_BYTES, Generation, SnapshotHead, chunk_key, decode_chunk,
        },
    },
};

#[derive(Debug)]
struct Chunks {
    records: Records,
    shard: ShardId,
    generation: Generation,
    /// The chunk that was read last, and its number.
    last: Mutex<Option<(u32, Vec<u8>)>>,
    failure: Mutex<Option<ReadError>>,
}

impl Chunks {
    fn fill(&self, mut offset: usize, mut into: &mut [u8]) -> Result<(), ReadError> {
        let mut last = self.last.lock();
        while !into.is_empty() {
            let number = u32::try_from(offset / CHUNK_BYTES).unwrap_or(u32::MAX);
            let record = || RecordId::chunk(self.shard, self.generation, number);
            let chunk = match last.take().filter(|(held, _)| *held == number) {
                Some((_, chunk)) => chunk,
                None => {
                    let key = chunk_key(self.shard, self.generation, number);
                    let decode =
                        |key: &[u8], value: &[u8]| decode_chunk(key, value).map(<[u8]>::to_vec);
                    let found = self.records.get(Family::Snapshot, &key, record(), decode)?;
                    found.unwrap_or_default()
                }
            };
            let within = offset % CHUNK_BYTES;
            let count = into.len().min(CHUNK_BYTES - within);
            let Some(bytes) = chunk.get(within..within + count) else {
                return Err(self.records.corrupt(record(), Problem::Missing));
            };
            let (head, rest) = into.split_at_mut(count);
            head.copy_from_slice(bytes);
            (offset, into) = (offset + count, rest);
            *last = Some((number, chunk));
        }
        Ok(())
    }
}

impl Source for Chunks {
    fn read(&self, offset: usize, into: &mut [u8]) -> bool {
        let Err(error) = self.fill(offset, into) else {
            return true;
        };
        self.failure.lock().get_or_insert(error);
        false
    }
}

impl SnapshotStore {
    /// Has `decode` read the chunks that a head names. Nothing may replace them meanwhile.
    ///
    /// # Errors
    /// The outer one if a chunk cannot be read, the inner one if their content is refused.
    pub(in crate::storage) async fn decode<T: Send + 'static>(
        &self,
        head: &SnapshotHead,
        decode: impl FnOnce(Reader<'static>) -> Result<T, DecodeError> + Send + 'static,
    ) -> io::Result<Result<T, DecodeError>> {
        let chunks = Arc::new(Chunks {
            records: self.shared.records.clone(),
            shard: self.shard,
            generation: head.generation,
            last: Mutex::default(),
            failure: Mutex::default(),
        });
        let length = usize::try_from(head.bytes).map_err(io::Error::other)?;
        let input = Reader::of_source(Arc::<Chunks>::clone(&chunks), length);
        let decoded = spawn_blocking(move || decode(input)).await;
        let decoded = decoded.map_err(io::Error::other)?;
        let failure = chunks.failure.lock().take();
        failure.map_or(Ok(decoded), |failure| Err(failure.into()))
    }
}
