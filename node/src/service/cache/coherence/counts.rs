//! What this node's agent did, and has.
//!
//! Invariant: counting never waits.

use std::sync::atomic::{AtomicU64, Ordering};

use lockstep_model::cache::{
    line::{LineEvent, Mesi},
    message::{LineToAgent, LineToHome},
};

/// What it did, since the start.
#[derive(Default)]
pub struct Counts {
    /// Direct reads of keys whose home is on this node.
    pub home_hits: AtomicU64,
    /// Direct reads that a follower on this node has answered.
    pub replica_hits: AtomicU64,
    /// Requests for lines, and direct reads at other nodes.
    pub misses: AtomicU64,
    /// Lines that homes wanted back, wholly or in part.
    pub recalls: AtomicU64,
    /// Of these, the lines that it could go on reading.
    pub downgrades: AtomicU64,
    /// Calls that found no open lease from their key's home.
    pub lease_waits: AtomicU64,
    /// Writes that were acknowledged before their commit, and then dropped.
    pub lost_writes: AtomicU64,
    /// Operations that may write.
    pub writes: AtomicU64,
    /// Writes that were sent to homes: each has all that was written meanwhile.
    pub write_backs: AtomicU64,
    /// Lines that made room for others.
    pub evictions: AtomicU64,
}

/// What it has now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holding {
    /// Lines with writes under way.
    pub modified: u64,
    /// Lines that nobody else has.
    pub exclusive: u64,
    /// Lines that others may have.
    pub shared: u64,
    /// Copies that cannot be used before their homes have confirmed them.
    pub invalid: u64,
    /// Reads of lines that nobody else had, since the start.
    pub hits_exclusive: u64,
    /// Reads of lines that others might have had.
    pub hits_shared: u64,
    /// Bytes that all lines take.
    pub bytes: u64,
    /// Bytes of the lines with writes under way.
    pub dirty_bytes: u64,
}

impl Counts {
    /// One more.
    pub fn count(counter: &AtomicU64) {
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Something happens to a line.
    pub fn event(&self, event: &LineEvent) {
        match event {
            LineEvent::Receive(LineToAgent::Recall { may_read, .. }) => {
                Self::count(&self.recalls);
                if *may_read {
                    Self::count(&self.downgrades);
                }
            }
            LineEvent::Call(_)
            | LineEvent::Receive(
                LineToAgent::Grant { .. }
                | LineToAgent::Written { .. }
                | LineToAgent::Refuse { .. },
            )
            | LineEvent::ReceiveExpiring(..)
            | LineEvent::LeaseChanged
            | LineEvent::Flush
            | LineEvent::Evict => {}
        }
    }

    /// A home is told something.
    pub fn sent(&self, message: &LineToHome) {
        match message {
            LineToHome::Ask { .. } => Self::count(&self.misses),
            LineToHome::Write { .. } => Self::count(&self.write_backs),
            LineToHome::Confirm { .. } | LineToHome::Yield { .. } => {}
        }
    }
}

impl Holding {
    /// So many more lines. Modified ones count as exclusive until they are noted.
    pub const fn add(&mut self, state: Mesi, lines: usize) {
        let count = match state {
            Mesi::Modified | Mesi::Exclusive => &mut self.exclusive,
            Mesi::Shared => &mut self.shared,
            Mesi::Invalid => &mut self.invalid,
        };
        *count += lines as u64;
    }

    /// One of the exclusive lines is modified.
    pub const fn note_modified(&mut self, bytes: usize) {
        self.exclusive = self.exclusive.saturating_sub(1);
        self.modified += 1;
        self.dirty_bytes += bytes as u64;
    }
}
