//! The allocator, in which threads stall.

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

use super::switch::{stall_point, unsimulated};

#[global_allocator]
static ALLOCATOR: StallingAllocator = StallingAllocator;

struct StallingAllocator;

// SAFETY: every call goes to mimalloc unchanged.
unsafe impl GlobalAlloc for StallingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        stall_point();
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
