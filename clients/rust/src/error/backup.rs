//! Why a backup cannot be used.
//!
//! Invariant: it says where the damage is, or what is missing.

/// Why a sequence of parts is not a backup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The bytes are not a part of a backup.
    #[error("a part of the backup cannot be read: {0}")]
    Unreadable(String),
    /// A part is missing, or comes too early.
    #[error("the backup is out of order: expected {expected} next")]
    OutOfOrder {
        /// What should have come.
        expected: String,
    },
    /// The checksum is wrong.
    #[error("the backup is damaged: shard {shard}, bytes from {offset}")]
    Damaged {
        /// The shard.
        shard: u32,
        /// Where in the shard.
        offset: u64,
    },
}
