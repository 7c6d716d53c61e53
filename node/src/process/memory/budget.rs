//! Counts all that a node holds beside its measured state. Whatever grows draws a [`Reservation`] on an [`Account`] first.
//!
//! Accounts only count. Permits, loans and the pool's charges are reservations with a rule that says how far they may grow.
//!
//! Invariant: an account is the sum of its reservations. Only a write outlasts its reservation, until it is measured.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::{Buffers, PermitKind};

/// What bytes are held for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Account {
    /// Writes that are admitted, and not measured yet: a few bytes of log can add many megabytes. They count as state.
    Writes,
    /// See [`Loan`](super::Loan).
    Loans,
    /// Requests and replies. This and the next two make up the pool.
    Buffers,
    /// Messages that came from peers, and wait for this node's clients.
    Received,
    /// Published messages that wait for their subscribers.
    Mailboxes,
    /// Replies that other nodes may send without asking for room.
    ReplyCredit,
    /// See [`Permit`](super::Permit).
    Clients(PermitKind),
}

/// The accounts of one node, in bytes.
#[derive(Debug, Default)]
pub(super) struct Budget {
    writes: AtomicUsize,
    /// The part of that whose reservations have ended.
    ended_writes: AtomicUsize,
    loans: AtomicUsize,
    buffers: AtomicUsize,
    received: AtomicUsize,
    mailboxes: AtomicUsize,
    reply_credit: AtomicUsize,
    clients: [AtomicUsize; PermitKind::COUNT],
}

impl Budget {
    pub(super) fn used(&self, account: Account) -> usize {
        self.counter(account).load(Relaxed)
    }

    /// Of the whole pool.
    pub(super) fn pooled(&self) -> usize {
        self.used(Account::Buffers) + self.used(Account::Received) + self.used(Account::Mailboxes)
    }

    /// Changes what a reservation has `held` to so many bytes.
    pub(super) fn resize(&self, account: Account, held: &mut usize, bytes: usize) {
        let before = std::mem::replace(held, bytes);
        if bytes != before {
            let change = bytes.wrapping_sub(before);
            let used = self.counter(account).fetch_add(change, Relaxed);
            debug_assert!(used >= before, "{account:?} lacks a reservation's bytes");
        }
    }

    /// Runs a measurement of the state, which replaces the writes that had ended before it. It is told whether there are
    /// any, and returns false if it may have missed them.
    pub(super) fn settle_writes(&self, measure: impl FnOnce(bool) -> bool) {
        let ended = self.ended_writes.load(Relaxed);
        if measure(ended > 0) {
            self.ended_writes.fetch_sub(ended, Relaxed);
            self.writes.fetch_sub(ended, Relaxed);
        }
    }

    #[expect(clippy::indexing_slicing, reason = "each kind has a counter")]
    const fn counter(&self, account: Account) -> &AtomicUsize {
        match account {
            Account::Writes => &self.writes,
            Account::Loans => &self.loans,
            Account::Buffers => &self.buffers,
            Account::Received => &self.received,
            Account::Mailboxes => &self.mailboxes,
            Account::ReplyCredit => &self.reply_credit,
            Account::Clients(kind) => &self.clients[kind as usize],
        }
    }
}

/// Bytes of an account, until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    pub(super) buffers: Buffers,
    pub(super) account: Account,
    pub(super) bytes: usize,
}

impl Reservation {
    /// Draws so many bytes, whether or not there is room.
    #[must_use]
    pub fn new(buffers: Buffers, account: Account, bytes: usize) -> Self {
        let mut reservation = Self {
            buffers,
            account,
            bytes: 0,
        };
        reservation.set(bytes);
        reservation
    }

    /// Its size.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the size, whether or not there is room.
    pub fn set(&mut self, bytes: usize) {
        let budget = &self.buffers.0.budget;
        budget.resize(self.account, &mut self.bytes, bytes);
    }

    /// Grows by so many bytes, whether or not there is room.
    pub fn add(&mut self, bytes: u64) {
        self.set(self.bytes + bytes as usize);
    }

    /// Grows to this size if its account then has at most `most` bytes.
    pub(super) fn grow_within(&mut self, bytes: usize, most: usize) -> bool {
        debug_assert!(bytes >= self.bytes);
        let grow = |used: usize| Some(used + bytes - self.bytes).filter(|sum| *sum <= most);
        let counter = self.buffers.0.budget.counter(self.account);
        let has_grown = counter.try_update(Relaxed, Relaxed, grow).is_ok();
        if has_grown {
            self.bytes = bytes;
        }
        has_grown
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.account == Account::Writes {
            let ended = &self.buffers.0.budget.ended_writes;
            ended.fetch_add(self.bytes, Relaxed);
        } else {
            self.set(0);
        }
    }
}
