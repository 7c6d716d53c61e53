//! Names a damaged record, and says what follows from it.
//!
//! Invariant: a damaged record is never skipped or served: whoever finds it gets this error, and
//! [reports](super::damage) it for repair.

use std::{io, path::PathBuf};

use lockstep_model::ShardId;

use super::record::Problem;
use crate::storage::snapshots::snapshot_record::Generation;

/// A record that cannot be trusted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{record} in {path} cannot be trusted: {problem}. {}", .record.remedy())]
pub struct CorruptRecord {
    /// The record.
    pub record: RecordId,
    /// What is wrong with it.
    pub problem: Problem,
    /// The directory of the database.
    pub path: PathBuf,
}

impl CorruptRecord {
    /// The shard that it belongs to; none if it is the node's own, or shared by all.
    #[must_use]
    pub const fn shard(&self) -> Option<ShardId> {
        self.record.shard()
    }

    /// The damage behind an I/O error that this storage returned, if there is any.
    #[must_use]
    pub fn behind(error: &io::Error) -> Option<&Self> {
        error.get_ref().and_then(|source| source.downcast_ref())
    }
}

impl From<CorruptRecord> for io::Error {
    fn from(corrupt: CorruptRecord) -> Self {
        Self::new(io::ErrorKind::InvalidData, corrupt)
    }
}

/// The name of a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum RecordId {
    /// A log entry.
    #[error("log entry {index} of shard {shard}")]
    LogEntry {
        /// The shard.
        shard: ShardId,
        /// The index of the entry.
        index: u64,
    },
    /// Something in a shard's log that is not under any entry's key.
    #[error("the log of shard {shard}")]
    Log {
        /// The shard.
        shard: ShardId,
    },
    /// A vote.
    #[error("the vote of shard {shard}")]
    Vote {
        /// The shard.
        shard: ShardId,
    },
    /// A purge mark.
    #[error("the purge mark of shard {shard}")]
    Purged {
        /// The shard.
        shard: ShardId,
    },
    /// A commit mark.
    #[error("the commit mark of shard {shard}")]
    Committed {
        /// The shard.
        shard: ShardId,
    },
    /// How far the log of an earlier replica reached.
    #[error("the reach of an earlier replica of shard {shard}")]
    Reach {
        /// The shard.
        shard: ShardId,
    },
    /// The head of a snapshot.
    #[error("the snapshot head of shard {shard}")]
    SnapshotHead {
        /// The shard.
        shard: ShardId,
    },
    /// A piece of a snapshot.
    #[error("chunk {chunk} of snapshot {generation} of shard {shard}")]
    SnapshotChunk {
        /// The shard.
        shard: ShardId,
        /// The snapshot.
        generation: u64,
        /// The piece.
        chunk: u32,
    },
    /// A snapshot with intact records but broken content.
    #[error("snapshot {generation} of shard {shard}")]
    Snapshot {
        /// The shard.
        shard: ShardId,
        /// The generation of the snapshot.
        generation: u64,
    },
    /// A state in memory that differs from the majority's. A snapshot of it would be as wrong.
    #[error("the state of shard {shard}")]
    State {
        /// The shard.
        shard: ShardId,
    },
    /// A record of the node.
    #[error("the node's record {name:?}")]
    Meta {
        /// Its name.
        name: String,
    },
    /// One of RocksDB's table files.
    #[error("table {name}")]
    Table {
        /// The file's name.
        name: String,
    },
    /// A segment of the journal that a restart would replay.
    #[error("the end of the journal")]
    Journal,
    /// RocksDB's list of its tables.
    #[error("the manifest")]
    Manifest,
}

impl RecordId {
    /// The shard that it belongs to.
    #[must_use]
    pub const fn shard(&self) -> Option<ShardId> {
        match self {
            Self::LogEntry { shard, .. }
            | Self::Log { shard }
            | Self::Vote { shard }
            | Self::Purged { shard }
            | Self::Committed { shard }
            | Self::Reach { shard }
            | Self::SnapshotHead { shard }
            | Self::SnapshotChunk { shard, .. }
            | Self::State { shard }
            | Self::Snapshot { shard, .. } => Some(*shard),
            Self::Meta { .. } | Self::Table { .. } | Self::Journal | Self::Manifest => None,
        }
    }

    pub(crate) const fn chunk(shard: ShardId, generation: Generation, chunk: u32) -> Self {
        Self::SnapshotChunk {
            shard,
            generation: generation.0,
            chunk,
        }
    }

    const fn remedy(&self) -> &'static str {
        match self {
            Self::LogEntry { .. }
            | Self::Log { .. }
            | Self::Purged { .. }
            | Self::Committed { .. }
            | Self::Reach { .. }
            | Self::SnapshotHead { .. }
            | Self::SnapshotChunk { .. }
            | Self::Snapshot { .. }
            | Self::State { .. } => {
                "The node repairs this from its peers, while its other replicas go on. If most replicas of the \
                 shard stay closed, stop all nodes and run `lockstepctl recover` with all their directories. If no \
                 node has a good copy, restore a backup"
            }
            Self::Table { .. } | Self::Journal => {
                "The node replaces the file by itself. If it does not, stop it, empty its \
                 data directory, and start it again"
            }
            Self::Vote { .. } | Self::Meta { .. } | Self::Manifest => {
                "No peer has a copy of this. Stop the node, empty its data directory, and \
                 start it again: it then joins as a new node and fetches everything from its peers"
            }
        }
    }
}
