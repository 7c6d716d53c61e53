//! Reads records so that damage is always detected, named and reported.
//!
//! Invariant: no other code takes a value from the engine without decoding it here or reporting its
//! damage through here.

use std::{io, sync::Arc};

use lockstep_model::ShardId;

use super::{
    cipher::Cipher,
    corrupt::{CorruptRecord, RecordId},
    damage::Damage,
    engine::{Engine, EngineError},
    family::Family,
    meta_record,
    record::Problem,
};
use crate::{
    process::blocking::ReadPool,
    raft::types::Entry,
    storage::{
        commit::journal::{Pinned, Segments},
        log::{log_entry, place_record},
    },
};

/// A record could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// It is damaged.
    #[error(transparent)]
    Corrupt(#[from] CorruptRecord),
    /// The engine failed otherwise.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl From<ReadError> for io::Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Corrupt(corrupt) => corrupt.into(),
            ReadError::Engine(engine) => engine.into(),
        }
    }
}

/// The engine, and the place to report damage to.
#[derive(Clone, Debug)]
pub(crate) struct Records {
    pub(crate) engine: Arc<Engine>,
    pub(crate) segments: Arc<Segments>,
    pub(crate) cipher: Arc<Cipher>,
    pub(crate) damage: Damage,
    pub(crate) readers: Arc<ReadPool>,
}

impl Records {
    pub(crate) fn new(engine: Engine, segments: Segments, cipher: Cipher, damage: Damage) -> Self {
        Self {
            engine: Arc::new(engine),
            segments: Arc::new(segments),
            cipher: Arc::new(cipher),
            damage,
            readers: Arc::default(),
        }
    }

    /// Reads and decodes one record, if it is there.
    pub(crate) fn get<T>(
        &self,
        family: Family,
        key: &[u8],
        record: RecordId,
        decode: impl FnOnce(&[u8], &[u8]) -> Result<T, Problem>,
    ) -> Result<Option<T>, ReadError> {
        let value = match self.engine.get(family, key) {
            Ok(value) => value,
            Err(error) => return Err(self.failed(record, error)),
        };
        let Some(value) = value else { return Ok(None) };
        let decoded = if meta_record::is_own(family, key) {
            decode(key, &value)
        } else {
            self.cipher
                .unseal(key, &value)
                .and_then(|value| decode(key, &value))
        };
        match decoded {
            Ok(decoded) => Ok(Some(decoded)),
            Err(problem) => Err(self.corrupt(record, problem)),
        }
    }

    /// The log entry that a record is, or whose place it has. `pinned` is from before the record was found.
    pub(crate) fn entry(
        &self,
        pinned: &Pinned<'_>,
        record: RecordId,
        key: &[u8],
        value: &[u8],
    ) -> Result<Entry, ReadError> {
        let decode = |value: &[u8]| log_entry::decode(key, &self.cipher.unseal(key, value)?);
        let decoded = match place_record::find(key, value) {
            Ok(None) => decode(value),
            Ok(Some(place)) => match pinned.read(place) {
                Ok(value) => decode(&value),
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof
                    ) =>
                {
                    Err(Problem::Missing)
                }
                Err(error) if is_bad_sector(&error) => Err(Problem::Unreadable(error.to_string())),
                Err(error) => return Err(EngineError::Segment(error.to_string()).into()),
            },
            Err(problem) => Err(problem),
        };
        decoded.map_err(|problem| self.corrupt(record, problem))
    }

    /// Reports a damaged record.
    pub(crate) fn corrupt(&self, record: RecordId, problem: Problem) -> ReadError {
        self.damage.report(record, problem).into()
    }

    /// Reports a failed read: as damage to the record, where the engine found its files damaged.
    pub(crate) fn failed(&self, record: RecordId, error: EngineError) -> ReadError {
        if error.is_corruption() {
            self.damage.report_table(&error);
            self.corrupt(record, Problem::Engine(error.to_string()))
        } else {
            error.into()
        }
    }

    /// What an iterator ended with: its end, or an error.
    pub(crate) fn check_end(
        &self,
        record: RecordId,
        status: Result<(), rocksdb::Error>,
    ) -> Result<(), ReadError> {
        status.map_err(|error| self.failed(record, error.into()))
    }
}

/// True if the device cannot read what it was asked for.
pub(crate) fn is_bad_sector(error: &io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

/// All keys of a shard, in any family of shards: from its number up to and without the next.
pub(crate) fn shard_range(shard: ShardId) -> (Vec<u8>, Vec<u8>) {
    /// Above every key: no key begins with so many of these.
    const ABOVE_ALL: [u8; 16] = [0xff; 16];
    let from = shard.0.to_be_bytes().to_vec();
    let to = match shard.0.checked_add(1) {
        Some(next) => next.to_be_bytes().to_vec(),
        None => ABOVE_ALL.to_vec(),
    };
    (from, to)
}
