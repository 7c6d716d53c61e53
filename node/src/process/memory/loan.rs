//! Lends what the state and the pool leave to work that needs megabytes for a moment: the copies of a large log entry, and a
//! script's heap.
//!
//! Invariant: all loans together stay below the fuse, unless there is only one.

use std::sync::Arc;

use super::{Account, Buffers, Memory, Reservation};

/// Why memory was not lent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// Other work has it.
    Passing,
    /// The state leaves too little, or the fuse is blown.
    Lasting,
}

/// Memory that nobody else can borrow until this is dropped.
#[derive(Debug)]
pub struct Loan {
    reservation: Reservation,
    /// What was resident when it began. Later readings would count its own bytes twice.
    resident: u64,
}

impl Memory {
    /// Borrows so many bytes.
    ///
    /// # Errors
    /// If they do not fit.
    pub fn borrow(self: &Arc<Self>, bytes: usize) -> Result<Loan, Shortage> {
        let mut loan = Loan::new(self.buffers());
        loan.grow(bytes).map(|()| loan)
    }

    /// The same for work that cannot be refused any more. If it does not fit, it gets its turn alone. None if it has to wait.
    #[must_use]
    pub fn borrow_anyway(self: &Arc<Self>, bytes: usize) -> Option<Loan> {
        let mut loan = Loan::new(self.buffers());
        (loan.grow(bytes).is_ok() || loan.reservation.grow_within(bytes, bytes)).then_some(loan)
    }
}

impl Loan {
    /// An empty one, in the pool's node.
    #[must_use]
    pub fn new(buffers: Buffers) -> Self {
        Self {
            resident: buffers.0.resident(),
            reservation: Reservation::new(buffers, Account::Loans, 0),
        }
    }

    /// Grows to at least this size.
    ///
    /// # Errors
    /// If the state and the pool leave too little, or it would blow the fuse.
    pub fn grow(&mut self, bytes: usize) -> Result<(), Shortage> {
        if bytes <= self.reservation.bytes {
            return Ok(());
        }
        let memory = &self.reservation.buffers.0;
        let thresholds = memory.thresholds();
        let free = memory.unused() + thresholds.buffers;
        let left = thresholds.total.saturating_sub(self.resident);
        if bytes as u64 > free.min(left) || self.resident > thresholds.fuse {
            return Err(Shortage::Lasting);
        }
        let most = free.saturating_sub(memory.budget.pooled() as u64);
        let most = most.min(thresholds.fuse - self.resident);
        let has_grown = self.reservation.grow_within(bytes, most as usize);
        has_grown.then_some(()).ok_or(Shortage::Passing)
    }
}
