//! The node's write-ahead log: every group of changes, in order, before the database has it.
//!
//! RocksDB's own log grows with each write, so each sync commits the file's new length as well; on
//! ext4 that is a second round trip to the device. RocksDB can also overwrite old files, but then
//! it cannot tell the end of the log from damage in the middle (facebook/rocksdb#12918 is one of
//! the consequences). This log overwrites old files, as etcd's does with preallocated ones, and can
//! tell: each [`frame`] names its segment, its group, and the last group that was durable when it
//! was written. So an unreadable group is damage if a later one calls it durable, and otherwise a write
//! that a crash cut short. RocksDB's log is off; it flushes its tables in the background ([`super::flusher`]),
//! after which older segments are reused, as soon as no log entry in them is needed ([`segments`]).
//!
//! Invariants: a synced group is found again when the journal is opened, or opening fails. An
//! unsynced group is found whole or not at all, and then nothing after it either. Groups are
//! applied to the database in the order in which they were written. What opening finds is made
//! durable before anything is appended, whatever became of earlier syncs: by then the database has
//! it in files. Nothing is appended behind an end that was found: each opening starts a new
//! segment, so remains behind an end are never mistaken for data.

mod frame;
mod replay;
mod scrub;
mod segment;
mod segments;

use std::{
    io,
    path::{Path, PathBuf},
};

use self::segment::Segment;
pub(crate) use self::{
    frame::CHANGE_HEAD_BYTES,
    replay::read_changes,
    scrub::evict,
    segment::{Generation, Names},
    segments::{Pinned, Place, Segments},
};
use super::high_water::Group;
use crate::storage::database::op::Op;

/// A segment of this size is followed by another: a restart reads two of them in a moment.
const SEGMENT_BYTES: u64 = 64 << 20;
/// A larger buffer is freed after its group. Full groups of ordinary entries stay below this.
const MAX_KEPT_BYTES: usize = 8 << 20;

/// The journal cannot be read back.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JournalError {
    /// The file system refused.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Durable data is damaged.
    #[error("{path} is damaged at byte {at}: group {group} was written there and cannot be read")]
    Damaged {
        /// The segment.
        path: PathBuf,
        /// The offset in bytes.
        at: usize,
        /// What should be there.
        group: u64,
    },
    /// It ends before an acknowledged group.
    #[error("{path} ends at group {found}, and group {acknowledged} was acknowledged")]
    Lost {
        /// The directory.
        path: PathBuf,
        /// The last group that was acknowledged.
        acknowledged: u64,
        /// The last group that is there.
        found: u64,
    },
    /// A segment that the database still needs is gone.
    #[error("{path} begins after group {begins}, and the database ends at group {database}")]
    Missing {
        /// The oldest segment.
        path: PathBuf,
        /// The group before its first.
        begins: u64,
        /// The last group that the database has.
        database: u64,
    },
    /// There are no segments at all.
    #[error(
        "{path} has no segment, and the database ends at group {database}: its files were deleted or lost"
    )]
    Gone {
        /// The directory.
        path: PathBuf,
        /// The last group that the database has.
        database: u64,
    },
}

/// What the journal's groups are applied to when it is opened.
pub(crate) trait Database {
    /// Why it could not be brought up to date.
    type Error: From<JournalError>;

    /// Takes the changes of the next group. `places` says where their values are, if the group is known to be durable.
    ///
    /// # Errors
    /// If it refuses.
    fn apply(&mut self, group: Group, ops: &[Op], places: &[Place]) -> Result<(), Self::Error>;

    /// Makes everything that was applied durable, without the journal.
    ///
    /// # Errors
    /// If the device refuses.
    fn flush(&mut self) -> Result<(), Self::Error>;
}

/// How large segments are.
#[derive(Clone, Copy, Debug)]
struct Limits {
    segment_bytes: u64,
    step_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            segment_bytes: SEGMENT_BYTES,
            step_bytes: segment::STEP_BYTES,
        }
    }
}

/// The open journal.
#[derive(Debug)]
pub(crate) struct Journal {
    dir: PathBuf,
    limits: Limits,
    active: Segment,
    /// Older segments, oldest first: the database may not have all their content yet.
    old: Vec<Generation>,
    /// The last group that was written, and the last one that is durable.
    written: Group,
    durable: Group,
    buffer: Vec<u8>,
    /// The active segment is to end before it has reached its size.
    is_closing: bool,
}

impl Journal {
    /// Opens the journal in a directory, or starts one in an empty directory, whose entry must be
    /// durable. `flushed` is the last group in the database's own files; the database receives the
    /// later ones, in order. `acknowledged` must exist.
    ///
    /// # Errors
    /// If it cannot be read, or the database refuses; the journal is left as it was found.
    pub(crate) fn open<D: Database>(
        dir: &Path,
        flushed: Group,
        acknowledged: Group,
        database: &mut D,
    ) -> Result<Self, D::Error> {
        Self::open_with(dir, flushed, acknowledged, Limits::default(), database)
    }

    fn open_with<D: Database>(
        dir: &Path,
        flushed: Group,
        acknowledged: Group,
        limits: Limits,
        database: &mut D,
    ) -> Result<Self, D::Error> {
        let failed = |source| JournalError::Io {
            path: dir.to_owned(),
            source,
        };
        let found = replay::replay(dir, flushed, |group, ops, places| {
            // A later group may be in the page cache alone.
            database.apply(group, ops, if group <= acknowledged { places } else { &[] })
        })?;
        let last = found.last.max(flushed);
        if acknowledged > last {
            return Err(JournalError::Lost {
                path: dir.to_owned(),
                acknowledged: acknowledged.0,
                found: last.0,
            }
            .into());
        }
        // Each group has come to the database through a segment.
        if found.segments.is_empty() && flushed > Group::default() {
            return Err(JournalError::Gone {
                path: dir.to_owned(),
                database: flushed.0,
            }
            .into());
        }
        if last > flushed {
            database.flush()?;
        }
        let generation = found.newest.next();
        let active = Segment::begin(dir, generation, last, limits.step_bytes).map_err(failed)?;
        let mut journal = Self {
            dir: dir.to_owned(),
            limits,
            active,
            old: found.segments,
            written: last,
            durable: last,
            buffer: Vec::new(),
            is_closing: false,
        };
        journal.release().map_err(failed)?;
        Ok(journal)
    }

    /// Where the value of each change will be if these are the next group.
    pub(crate) fn places<'o>(&self, ops: impl Iterator<Item = &'o Op>) -> Vec<Place> {
        frame::places(self.active.generation(), self.active.length(), ops)
    }

    /// Writes the next group. It survives the death of the process, and, once synced, that of the
    /// machine.
    ///
    /// # Errors
    /// If the device refuses; nothing may be written after that. If it has no space, the group has
    /// not taken effect, and may be appended again.
    pub(crate) fn append<'o>(&mut self, ops: impl Iterator<Item = &'o Op>) -> io::Result<Group> {
        let group = self.written.next();
        self.buffer.clear();
        let head = frame::Head {
            generation: self.active.generation(),
            group,
            durable: self.durable,
        };
        frame::write(&mut self.buffer, head, ops)?;
        self.active.append(&self.buffer)?;
        if self.buffer.len() > MAX_KEPT_BYTES {
            self.buffer = Vec::new();
        }
        self.written = group;
        Ok(group)
    }

    /// Makes all that was written durable.
    ///
    /// # Errors
    /// If the device refuses; nothing may be written after that.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.active.sync()?;
        self.durable = self.written;
        Ok(())
    }

    /// Sets the size at which a segment is followed by another.
    pub(crate) const fn set_segment_bytes(&mut self, bytes: u64) {
        self.limits.segment_bytes = bytes;
    }

    /// True if it is time for another segment.
    pub(crate) const fn is_full(&self) -> bool {
        self.is_closing || self.active.length() >= self.limits.segment_bytes
    }

    /// Makes the active segment count as full.
    pub(crate) const fn close_segment(&mut self) {
        self.is_closing = true;
    }

    /// Reads the groups after `flushed` once more, for a database that has lost what it had in memory.
    ///
    /// # Errors
    /// If they cannot be read, or `apply` refuses.
    pub(crate) fn replay<E: From<JournalError>>(
        &self,
        flushed: Group,
        apply: impl FnMut(Group, &[Op], &[Place]) -> Result<(), E>,
    ) -> Result<Group, E> {
        Ok(replay::replay(&self.dir, flushed, apply)?.last.max(flushed))
    }

    /// Switches to another segment.
    ///
    /// # Errors
    /// If the device refuses; nothing may be written after that. If it has no space for another
    /// segment, the present one stays in use, and this may be retried.
    pub(crate) fn rotate(&mut self) -> io::Result<()> {
        self.sync()?;
        let generation = self.active.generation().next();
        let begun = Segment::begin(&self.dir, generation, self.written, self.limits.step_bytes);
        let next = begun.or_else(|error| {
            segment::discard(&self.dir, generation)?;
            Err(error)
        })?;
        self.old.push(self.active.generation());
        self.active = next;
        self.is_closing = false;
        Ok(())
    }

    /// Call this when the database's own files contain everything from before the active segment,
    /// so that older segments are not replayed; and before the next rotation.
    ///
    /// # Errors
    /// If the file system refuses; what is left is released the next time.
    pub(crate) fn release(&mut self) -> io::Result<()> {
        // Starting with the oldest, so that the remaining ones stay contiguous.
        while let Some(oldest) = self.old.first() {
            segment::keep(&self.dir, *oldest)?;
            self.old.remove(0);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
