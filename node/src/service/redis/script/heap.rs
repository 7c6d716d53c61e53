//! Charges the heap of the running script to the node's pool of buffers, and borrows its memory.
//!
//! One heap is bounded, but every database that a node leads may run a script at the same time.
//!
//! Invariant: once either is refused, the script does not go on.

use std::cell::{Cell, RefCell};

use crate::process::memory::{BufferCharge, Loan};

/// A heap of up to this size is not charged. Ordinary scripts stay far below it.
const FREE_BYTES: usize = 4 << 20;
/// The charge changes in such steps, so that a script rarely takes the pool's lock.
const STEP_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct HeapCharge {
    /// None between two scripts, and where there is no pool.
    charge: RefCell<Option<BufferCharge>>,
    /// The pool lends memory that a full node does not have. None until the heap is large.
    loan: RefCell<Option<Loan>>,
    was_refused: Cell<bool>,
}

impl HeapCharge {
    pub(super) fn begin(&self, charge: Option<BufferCharge>) {
        *self.charge.borrow_mut() = charge;
    }

    /// Follows the heap's size. False if the script has to stop.
    pub(super) fn follow(&self, bytes: usize) -> bool {
        if bytes > FREE_BYTES
            && let Some(charge) = self.charge.borrow_mut().as_mut()
        {
            let bytes = bytes.next_multiple_of(STEP_BYTES);
            let mut loan = self.loan.borrow_mut();
            let loan = loan.get_or_insert_with(|| Loan::new(charge.buffers().clone()));
            if loan.grow(bytes - FREE_BYTES).is_err() || charge.cover(bytes).is_err() {
                self.was_refused.set(true);
            }
        }
        !self.was_refused.get()
    }

    /// Ends the charge. True if the script was stopped for it.
    pub(super) fn end(&self) -> bool {
        *self.charge.borrow_mut() = None;
        *self.loan.borrow_mut() = None;
        self.was_refused.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::memory::Memory;

    #[test]
    fn only_a_large_heap_is_charged_and_stopped_on_a_full_node() {
        let (buffers, heap) = (Memory::using(75).buffers(), HeapCharge::default());
        heap.begin(Some(buffers.passive_charge()));
        assert!(heap.follow(FREE_BYTES) && buffers.used() == 0);
        assert!(heap.follow(FREE_BYTES + 1) && buffers.used() == FREE_BYTES + STEP_BYTES);
        assert!(!heap.follow(buffers.capacity() + FREE_BYTES));
        assert!(!heap.follow(0));
        assert!(heap.end());
        assert!(heap.follow(0) && buffers.used() == 0);
    }

    #[test]
    fn heaps_share_what_the_node_has_left() {
        let buffers = Memory::using(75).buffers();
        let [first, second] = [HeapCharge::default(), HeapCharge::default()];
        let grows = |heap: &HeapCharge, steps: usize| {
            heap.begin(Some(buffers.passive_charge()));
            heap.follow(FREE_BYTES + steps * STEP_BYTES)
        };
        assert!(grows(&first, 6) && !grows(&second, 6));
        assert!(!first.end() && second.end());
        assert!(grows(&second, 10) && !grows(&second, 11));
        assert!(grows(&first, 0), "the free part needs no memory to be left");
    }
}
