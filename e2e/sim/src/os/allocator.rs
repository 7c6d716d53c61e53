//! The allocator, in which threads stall. Nearly every task allocates, so the product needs no hooks for that.

use std::{
    alloc::{GlobalAlloc, Layout},
    cell::Cell,
};

use mimalloc::MiMalloc;

use super::switch::{count_allocation, unsimulated};

#[global_allocator]
static ALLOCATOR: StallingAllocator = StallingAllocator;

thread_local! {
    static IS_COUNTING: Cell<bool> = const { Cell::new(true) };
}

/// While it is off, this thread's allocations have no effect on the simulation.
pub fn set_counting(is_on: bool) {
    IS_COUNTING.set(is_on);
}

struct StallingAllocator;

// SAFETY: every call goes to mimalloc unchanged.
unsafe impl GlobalAlloc for StallingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if IS_COUNTING.get() {
            count_allocation();
        }
        // SAFETY: the caller's promises hold for mimalloc too.
        unsimulated(|| unsafe { MiMalloc.alloc(layout) })
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as in `alloc`.
        unsimulated(|| unsafe { MiMalloc.realloc(block, layout, size) })
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as in `alloc`.
        unsimulated(|| unsafe { MiMalloc.dealloc(block, layout) });
    }
}
