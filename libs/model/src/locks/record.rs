//! What is stored about a name even while nobody holds it: a job's progress, or a semaphore's size.
//!
//! Invariant: its encoding is part of snapshots and backups.

use super::{mode::MAX_PERMITS, schedule::JobProgress};
use crate::codec::{Decode, DecodeError, Encode, Reader, tagged, within};

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockRecord {
    /// A periodic job.
    Job(JobProgress),
    /// A resized semaphore.
    Semaphore {
        /// Overrides the size that acquisitions name: 1..=[`MAX_PERMITS`].
        size: u32,
    },
}

tagged!(LockRecord, "lock record", {
    1 => Job(progress),
    2 => Semaphore { size: within("number of permits", 1..=MAX_PERMITS) },
});
