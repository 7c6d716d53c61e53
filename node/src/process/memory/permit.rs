//! Counts what the node keeps for clients for as long as they stay, such as connections and subscriptions.
//!
//! Each kind has a share of the limit to itself. Beyond that it is one more user of the state's budget.
//!
//! Invariant: a kind's count is the sum of its permits.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use super::{Buffers, BuffersFull, Memory};

/// What a permit is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PermitKind {
    /// Consumers of queues.
    Consumers,
}

impl PermitKind {
    const COUNT: usize = Self::Consumers as usize + 1;

    /// The share of the limit that it may always take, in percent.
    const fn share(self) -> u64 {
        match self {
            // A full node needs them to drain its queues.
            Self::Consumers => 10,
        }
    }
}

/// Of one node, in bytes.
#[derive(Debug, Default)]
pub(super) struct Permits {
    by_kind: [PermitCount; PermitKind::COUNT],
}

#[derive(Debug, Default)]
struct PermitCount {
    held: AtomicU64,
    /// The part of that beyond the kind's own share.
    excess: AtomicU64,
}

impl Permits {
    /// Bytes that count against the state's budget.
    pub(super) fn excess(&self) -> u64 {
        self.by_kind.iter().map(|it| it.excess.load(Relaxed)).sum()
    }
}

/// Bytes that a client may make the node hold, until this is dropped.
#[derive(Debug)]
pub struct Permit {
    memory: Arc<Memory>,
    kind: PermitKind,
    bytes: u64,
}

impl Buffers {
    /// A permit for so many bytes.
    ///
    /// # Errors
    /// As [`Permit::resize`].
    pub fn permit(&self, kind: PermitKind, bytes: usize) -> Result<Permit, BuffersFull> {
        let mut permit = Permit {
            memory: Arc::clone(&self.0),
            kind,
            bytes: 0,
        };
        permit.resize(bytes).map(|()| permit)
    }
}

impl Permit {
    /// Changes the size. To be called before the memory is allocated.
    ///
    /// # Errors
    /// If it would grow although its kind has its own share, and is too large for what the state leaves.
    pub fn resize(&mut self, bytes: usize) -> Result<(), BuffersFull> {
        let (memory, more) = (&self.memory, (bytes as u64).saturating_sub(self.bytes));
        let held = self.count().held.load(Relaxed);
        let excess = (held + more).saturating_sub(self.share());
        if more > 0 && excess > 0 && !memory.headroom().admits(|| excess, more) {
            return Err(BuffersFull);
        }
        self.set(bytes as u64);
        Ok(())
    }

    fn set(&mut self, bytes: u64) {
        let (count, change) = (self.count(), bytes.wrapping_sub(self.bytes));
        let held = count.held.fetch_add(change, Relaxed).wrapping_add(change);
        count
            .excess
            .store(held.saturating_sub(self.share()), Relaxed);
        self.bytes = bytes;
    }

    fn share(&self) -> u64 {
        self.memory.budgets().share(self.kind.share())
    }

    #[expect(clippy::indexing_slicing, reason = "there is a count for each kind")]
    fn count(&self) -> &PermitCount {
        &self.memory.permits.by_kind[self.kind as usize]
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.set(0);
    }
}
