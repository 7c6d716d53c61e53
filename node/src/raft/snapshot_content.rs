//! The content of a snapshot, in memory or on disk.
//!
//! Invariant: every read returns the same bytes.

use std::{any::Any, fmt, io};

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use lockstep_model::snapshot::CHECKSUM_BYTES;

/// The largest state that is read into memory as a whole, and the size that timeouts for snapshots are measured in.
pub const MAX_SNAPSHOT_BYTES: u64 = 4 << 30;

/// A snapshot that is read piece by piece from where it is stored.
pub trait Stored: fmt::Debug + Send + Sync {
    /// Its size in bytes.
    fn size(&self) -> u64;

    /// Some bytes from `offset` on; empty at the end. Fails if they are damaged, or cannot be read.
    fn read(&self, offset: u64) -> BoxFuture<'_, Result<Bytes, io::Error>>;

    /// It is still being sent, and so has to stay.
    fn progressed(&self);
}

/// An encoded [`lockstep_model::Machine`].
#[derive(Debug)]
pub enum SnapshotContent {
    /// In memory.
    Held(Bytes),
    /// It has just come, and is on disk already. Only the storage knows what this holds, and nobody else reads it.
    Received(Box<dyn Any + Send + Sync>),
    /// On disk: to be sent.
    Stored(Box<dyn Stored>),
}

impl SnapshotContent {
    /// Its size in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        match self {
            Self::Held(bytes) => bytes.len() as u64,
            Self::Received(_) => 0,
            Self::Stored(stored) => stored.size(),
        }
    }

    /// Some bytes from `offset` on; empty at the end.
    ///
    /// # Errors
    /// If it cannot be read.
    pub async fn read(&self, offset: u64) -> Result<Bytes, io::Error> {
        match self {
            Self::Held(bytes) => {
                let offset = usize::try_from(offset).map_err(io::Error::other)?;
                Ok(bytes.slice(offset.min(bytes.len())..))
            }
            Self::Received(_) => Ok(Bytes::new()),
            Self::Stored(stored) => stored.read(offset).await,
        }
    }

    /// All from `offset` on.
    ///
    /// # Errors
    /// If it cannot be read.
    pub async fn read_to_end(&self, offset: u64) -> Result<Bytes, io::Error> {
        if let Self::Held(_) = self {
            return self.read(offset).await;
        }
        let mut all = BytesMut::new();
        loop {
            let piece = self.read(offset + all.len() as u64).await?;
            if piece.is_empty() {
                return Ok(all.freeze());
            }
            all.extend_from_slice(&piece);
        }
    }

    /// The checksum at its end; 0 if it is too short to have one.
    ///
    /// # Errors
    /// If it cannot be read.
    pub async fn checksum(&self) -> Result<u32, io::Error> {
        let Some(offset) = self.size().checked_sub(CHECKSUM_BYTES as u64) else {
            return Ok(0);
        };
        let end = self.read_to_end(offset).await?;
        Ok(end.first_chunk().map_or(0, |end| u32::from_le_bytes(*end)))
    }

    /// Call this while it is being sent, so that it stays on disk.
    pub fn progressed(&self) {
        match self {
            Self::Held(_) | Self::Received(_) => {}
            Self::Stored(stored) => stored.progressed(),
        }
    }
}
