//! Lends what the state and the buffers leave of their budgets to work that needs megabytes for a moment: the copies of a
//! large log entry, and a script's heap.
//!
//! Invariant: the node's count is the sum of the loans that exist.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use super::{Buffers, Memory};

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
    memory: Arc<Memory>,
    /// What was resident when it began. Later readings would count its own bytes twice.
    resident: u64,
    bytes: u64,
}

impl Memory {
    /// Borrows so many bytes.
    ///
    /// # Errors
    /// If they do not fit.
    pub fn borrow(self: &Arc<Self>, bytes: u64) -> Result<Loan, Shortage> {
        let mut loan = self.buffers().loan();
        loan.grow(bytes).map(|()| loan)
    }

    /// The same for work that cannot be refused any more. If it does not fit, it gets its turn alone.
    ///
    /// # Errors
    /// If it has to wait.
    pub fn borrow_anyway(self: &Arc<Self>, bytes: u64) -> Result<Loan, Shortage> {
        self.borrow(bytes).or_else(|shortage| {
            let alone = self.lent.compare_exchange(0, bytes, Relaxed, Relaxed);
            alone.map_err(|_| shortage)?;
            let mut loan = self.buffers().loan();
            loan.bytes = bytes;
            Ok(loan)
        })
    }
}

impl Buffers {
    /// An empty loan in the pool's node.
    #[must_use]
    pub fn loan(&self) -> Loan {
        Loan {
            memory: Arc::clone(&self.0),
            resident: self.0.resident(),
            bytes: 0,
        }
    }
}

impl Loan {
    /// Grows to at least this size.
    ///
    /// # Errors
    /// If that does not fit into the budgets, or would blow the fuse.
    pub fn grow(&mut self, bytes: u64) -> Result<(), Shortage> {
        let (memory, more) = (&self.memory, bytes.saturating_sub(self.bytes));
        if more == 0 {
            return Ok(());
        }
        let budgets = memory.budgets();
        let free = memory.unused() + budgets.buffers;
        let left = budgets.total.saturating_sub(self.resident);
        if bytes > free.min(left) || self.resident > budgets.fuse {
            return Err(Shortage::Lasting);
        }
        let most = free
            .saturating_sub(memory.buffers().used() as u64)
            .min(budgets.fuse - self.resident);
        let add = |lent: u64| Some(lent + more).filter(|sum| *sum <= most);
        let added = memory.lent.try_update(Relaxed, Relaxed, add);
        added.map_err(|_| Shortage::Passing)?;
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.memory.lent.fetch_sub(self.bytes, Relaxed);
    }
}
