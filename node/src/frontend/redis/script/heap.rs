//! Charges the heap of the running script to the node's pool of buffers.
//!
//! One heap is bounded, but every database that a node leads may run a script at the same time.
//!
//! Invariant: once the pool has refused, the script does not go on.

use std::cell::{Cell, RefCell};

use crate::process::memory::BufferCharge;

/// A heap of up to this size is not charged. Ordinary scripts stay far below it.
const FREE_BYTES: usize = 4 << 20;
/// The charge changes in such steps, so that a script rarely takes the pool's lock.
const STEP_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct HeapCharge {
    /// None between two scripts, and where there is no pool.
    charge: RefCell<Option<BufferCharge>>,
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
            && charge.cover(bytes.next_multiple_of(STEP_BYTES)).is_err()
        {
            self.was_refused.set(true);
        }
        !self.was_refused.get()
    }

    /// Ends the charge. True if the script was stopped for it.
    pub(super) fn end(&self) -> bool {
        *self.charge.borrow_mut() = None;
        self.was_refused.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::memory::Memory;

    #[test]
    fn only_a_large_heap_is_charged_and_stopped_on_a_full_node() {
        let (buffers, heap) = (Memory::using(95).buffers(), HeapCharge::default());
        heap.begin(Some(buffers.passive_charge()));
        assert!(heap.follow(FREE_BYTES) && buffers.used() == 0);
        assert!(heap.follow(FREE_BYTES + 1) && buffers.used() == FREE_BYTES + STEP_BYTES);
        assert!(!heap.follow(buffers.capacity() + 1));
        assert!(!heap.follow(0));
        assert!(heap.end());
        assert!(heap.follow(0) && buffers.used() == 0);
    }
}
