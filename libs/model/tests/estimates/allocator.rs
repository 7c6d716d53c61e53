//! Counts the bytes that a thread frees, in the blocks that the node's mimalloc would have used.

use std::{alloc::System, cell::Cell, sync::Once};

use tracking_allocator::{AllocationGroupId, AllocationRegistry, AllocationTracker, Allocator};

#[global_allocator]
static ALLOCATOR: Allocator<System> = Allocator::system();

thread_local! {
    static FREED: Cell<u64> = const { Cell::new(0) };
}

struct FreedBytes;

impl AllocationTracker for FreedBytes {
    fn allocated(&self, _: usize, _: usize, _: usize, _: AllocationGroupId) {}

    fn deallocated(
        &self,
        _: usize,
        size: usize,
        _: usize,
        _: AllocationGroupId,
        _: AllocationGroupId,
    ) {
        FREED.set(FREED.get() + size_class(size) as u64);
    }
}

/// After `mi_bin` in mimalloc's `page-queue.c`. Of a larger block, only the pages in use are resident.
fn size_class(size: usize) -> usize {
    match size {
        0..=8 => 8,
        9..=64 => size.next_multiple_of(16),
        65..=524_288 => size.next_multiple_of(size.next_power_of_two() / 8),
        _ => size.next_multiple_of(4_096),
    }
}

/// Only blocks that are allocated after this are counted.
pub(crate) fn start_counting() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        AllocationRegistry::set_global_tracker(FreedBytes).unwrap();
        AllocationRegistry::enable_tracking();
    });
}

/// Drops a value, and returns the bytes that only it has kept alive.
pub(crate) fn bytes_of<T>(value: T) -> u64 {
    let before = FREED.get();
    drop(value);
    FREED.get() - before
}
