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

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::MutexGuard;
use tokio::{sync::Notify, time::Instant};

use self::charge::Holder;
pub use self::{
    charge::{BufferCharge, Priority},
    outbox::Outbox,
    transit::{MessageCharge, StreamAllowance},
};
use super::{Account, Memory};

/// Charges of up to this size never queue behind larger ones, and have a quarter of the pool to themselves.
const SMALL_BYTES: usize = 256 << 10;
/// For how long a refusal makes slow clients give way: longer than the pause before a retry.
const SHORTAGE: Duration = Duration::from_secs(2);

/// The pool had no room in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node's buffers for clients are full: try again, or ask for less at a time")]
pub struct BuffersFull;

/// Charges that wait, by when they are due. The number breaks ties.
type WaitQueue = BTreeMap<(Instant, u64), Arc<Notify>>;

/// Who holds the pool, and who waits for it.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// Of the small charges that are not passive.
    small_bytes: usize,
    /// Large charges of clients that do not wait. They end soon, or their connections are closed.
    running: usize,
    /// Large charges that are passive.
    passive: usize,
    small_line: WaitQueue,
    large_line: WaitQueue,
    transit_line: WaitQueue,
    arrivals: u64,
    small_refused: Option<Instant>,
    refused: Option<Instant>,
}

impl Ledger {
    fn lines(&self) -> impl Iterator<Item = &WaitQueue> {
        [&self.small_line, &self.large_line, &self.transit_line].into_iter()
    }

    fn wake(&self) {
        let firsts = self.lines().filter_map(|line| line.values().next());
        firsts.for_each(|first| first.notify_one());
    }
}

fn is_recent(refused: Option<Instant>) -> bool {
    refused.is_some_and(|at| at.elapsed() < SHORTAGE)
}

/// A node's pool. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Buffers(pub(super) Arc<Memory>);

impl Buffers {
    /// An empty charge. Its holder must give way when [`BufferCharge::overstay`] returns.
    #[must_use]
    pub fn charge(&self) -> BufferCharge {
        BufferCharge::new(self, Account::Buffers, Holder::Client)
    }

    /// An empty charge for a buffer that HTTP's flow control may hold for long. Nobody waits for it to end.
    #[must_use]
    pub fn passive_charge(&self) -> BufferCharge {
        BufferCharge::new(self, Account::Buffers, Holder::Passive)
    }

    /// An empty charge for what work needs beside its reply, such as values from the disk, to be grown with
    /// [`BufferCharge::grow_now`]. It never overdraws the pool, and so does not keep that reply from doing so.
    #[must_use]
    pub fn load_charge(&self) -> BufferCharge {
        BufferCharge::new(self, Account::Buffers, Holder::Work)
    }

    /// The size of the pool, in bytes. While the fuse is blown it shrinks with what is left, down to a quarter.
    #[must_use]
    pub fn capacity(&self) -> usize {
        let whole = self.0.thresholds().buffers;
        let left = self.0.left_after_fuse();
        let size = left.map_or(whole, |left| (left / 2).clamp(whole / 4, whole));
        usize::try_from(size).unwrap_or(usize::MAX)
    }

    /// Bytes that are charged. They may exceed [`Self::capacity`].
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.budget.pooled()
    }

    /// Bytes of one account.
    #[must_use]
    pub fn used_for(&self, account: Account) -> usize {
        self.0.budget.used(account)
    }

    /// How many charges wait for room.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.ledger().lines().map(WaitQueue::len).sum()
    }

    /// True while the fuse is blown, or the node has just refused a charge. A client that has stalled then has to give way.
    #[must_use]
    pub fn lacks_room(&self) -> bool {
        let ledger = self.ledger();
        is_recent(ledger.refused.max(ledger.small_refused)) || self.0.is_fuse_blown()
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.0.ledger.lock()
    }

    /// True if a charge may pass the pool by so many more bytes.
    fn can_overdraw(&self, bytes: usize) -> bool {
        let left = self.0.thresholds().total.saturating_sub(self.0.resident());
        !self.0.is_fuse_blown() && bytes as u64 <= left
    }
}
