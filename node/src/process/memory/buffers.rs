//! One pool for the buffers of all clients: requests, replies, transactions and messages that wait for subscribers.
//!
//! The pool only counts. Its size follows the node's limit. See `docs/internals/buffers.md`.
//!
//! Invariants: large charges never use up the room of small ones. If all holders of large charges wait for more, the
//! first in line may overdraw the pool, so they cannot deadlock.

mod charge;
mod outbox;
#[cfg(test)]
mod tests;
mod transit;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::Notify, time::Instant};

use self::transit::Transit;
pub use self::{
    charge::BufferCharge,
    outbox::Outbox,
    transit::{MessageCharge, StreamRoom},
};
use super::Memory;

/// Charges of up to this size never queue behind larger ones, and have a quarter of the pool to themselves.
const SMALL_BYTES: usize = 256 << 10;
/// For how long a refusal makes slow clients give way: longer than the pause before a retry.
const SHORTAGE: Duration = Duration::from_secs(2);

/// The pool had no room in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node's buffers for clients are full: try again, or ask for less at a time")]
pub struct BuffersFull;

/// The state of the pool.
#[derive(Debug, Default)]
pub(super) struct Pool {
    ledger: Mutex<Ledger>,
    /// Outside the ledger, because they change with every published message.
    mailboxes: Arc<AtomicUsize>,
    transit: Transit,
}

impl Pool {
    pub(super) fn used(&self) -> usize {
        self.ledger.lock().bytes + self.mailboxes.load(Relaxed)
    }
}

/// Charges that wait, by when they are due. The number breaks ties.
type Line = BTreeMap<(Instant, u64), Arc<Notify>>;

#[derive(Debug, Default)]
struct Ledger {
    /// Of all charges.
    bytes: usize,
    /// Of the small ones that are not passive.
    small_bytes: usize,
    /// Large charges that neither wait nor are passive. They end soon, or their connections are closed.
    running: usize,
    /// Large charges that are passive.
    passive: usize,
    small_line: Line,
    large_line: Line,
    arrivals: u64,
    small_refused: Option<Instant>,
    refused: Option<Instant>,
}

impl Ledger {
    const fn line(&mut self, bytes: usize) -> &mut Line {
        match bytes <= SMALL_BYTES {
            true => &mut self.small_line,
            false => &mut self.large_line,
        }
    }

    fn wake(&self) {
        for line in [&self.small_line, &self.large_line] {
            if let Some(first) = line.values().next() {
                first.notify_one();
            }
        }
    }
}

/// A node's pool. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Buffers(pub(super) Arc<Memory>);

impl Buffers {
    /// An empty charge. Its holder must give way when [`BufferCharge::overstay`] returns.
    #[must_use]
    pub fn charge(&self) -> BufferCharge {
        BufferCharge::new(self.clone(), false)
    }

    /// An empty charge for a buffer that HTTP's flow control may hold for long. Nobody waits for it to end.
    #[must_use]
    pub fn passive_charge(&self) -> BufferCharge {
        BufferCharge::new(self.clone(), true)
    }

    /// An empty charge for what work needs beside its reply, such as values from the disk, to be grown with
    /// [`BufferCharge::grow_now`]. It never overdraws the pool, and so does not keep that reply from doing so.
    #[must_use]
    pub fn load_charge(&self) -> BufferCharge {
        BufferCharge::of_loaded_values(self.clone())
    }

    /// The size of the pool, in bytes. While the fuse is blown it shrinks with what is left, down to a quarter.
    #[must_use]
    pub fn capacity(&self) -> usize {
        let whole = self.0.budgets().buffers;
        let left = self.0.left_after_fuse();
        let size = left.map_or(whole, |left| (left / 2).clamp(whole / 4, whole));
        usize::try_from(size).unwrap_or(usize::MAX)
    }

    /// Bytes that are charged. They may exceed [`Self::capacity`].
    #[must_use]
    pub fn used(&self) -> usize {
        self.pool().used()
    }

    /// How many charges wait for room.
    #[must_use]
    pub fn waiting(&self) -> usize {
        let ledger = self.ledger();
        ledger.small_line.len() + ledger.large_line.len() + self.pool().transit.waiting()
    }

    /// The bytes in subscribers' mailboxes, which the broker keeps up to date.
    #[must_use]
    pub fn mailboxes(&self) -> &Arc<AtomicUsize> {
        &self.pool().mailboxes
    }

    /// True while the fuse is blown, or the node has just refused a charge. A client that has stalled then has to give way.
    #[must_use]
    pub fn lacks_room(&self) -> bool {
        let refused = {
            let ledger = self.ledger();
            ledger.refused.max(ledger.small_refused)
        };
        refused.is_some_and(|at| at.elapsed() < SHORTAGE) || self.0.is_fuse_blown()
    }

    fn pool(&self) -> &Pool {
        &self.0.buffers
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.pool().ledger.lock()
    }

    /// True if the pool can hold `total` bytes, with what the state can spare.
    fn holds(&self, total: usize) -> bool {
        let beyond = total.saturating_sub(self.capacity());
        beyond == 0 || beyond as u64 <= self.0.spare()
    }

    /// True if a charge may pass the pool by so many more bytes.
    fn can_overdraw(&self, bytes: usize) -> bool {
        let left = self.0.budgets().total.saturating_sub(self.0.resident());
        !self.0.is_fuse_blown() && bytes as u64 <= left
    }
}
