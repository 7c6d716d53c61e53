//! An allocator that estimates how many bytes are allocated. Resident memory cannot tell: it includes the gaps that
//! deletions leave between live values.
//!
//! Counting every block would have all cores write to one cache line, and counts per thread are lost when a thread ends.
//! So only a sample of the small blocks is counted. Their address chooses them, so freeing a block needs no record of it.
//!
//! Invariant: freeing a block subtracts exactly what allocating it has added, so the estimate does not drift.

mod purge;

use std::{
    alloc::{GlobalAlloc, Layout},
    sync::atomic::{AtomicUsize, Ordering},
};

pub use purge::purge_promptly;

/// Blocks of at least so many bytes are all counted.
const LARGE_BYTES: usize = 2_048;
/// One in 2 to this power of the smaller blocks is counted. For 100 MiB of blocks of 1 KiB, the standard error is 1.2 %.
const SAMPLE_BITS: u32 = 4;
/// 2^64 divided by the golden ratio: the usual factor of a multiplicative hash.
const FIBONACCI: u64 = 0x9e37_79b9_7f4a_7c15;

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);

/// About how many bytes are allocated. Always 0 unless [`Counting`] is the global allocator.
#[must_use]
pub fn allocated() -> u64 {
    ALLOCATED.load(Ordering::Relaxed) as u64
}

/// Keeps glibc, which RocksDB allocates from, from holding on to freed memory. Call it before any thread starts.
///
/// By default each thread has an arena, which can grow to the size of the whole block cache. glibc also learns the size of
/// large blocks, and then keeps them in those arenas.
pub fn limit_c_heap() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        use std::ffi::c_int;

        const M_MMAP_THRESHOLD: c_int = -3;
        const M_ARENA_MAX: c_int = -8;
        const LARGE_C_BYTES: c_int = 256 << 10;
        // SAFETY: this is glibc's signature, and the function checks its arguments.
        unsafe extern "C" {
            safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
        }
        mallopt(M_MMAP_THRESHOLD, LARGE_C_BYTES);
        mallopt(M_ARENA_MAX, 1);
    }
}

/// Wraps another allocator, and keeps [`allocated`] up to date.
#[derive(Debug)]
pub struct Counting<A>(pub A);

/// For how many bytes a block stands; 0 if it is not in the sample.
#[inline]
fn weight(block: *mut u8, bytes: usize) -> usize {
    if bytes >= LARGE_BYTES {
        return bytes;
    }
    let hash = (block.addr() as u64).wrapping_mul(FIBONACCI);
    // Without the second round, blocks at some distances would nearly all be in the sample, or none.
    let hash = (hash ^ (hash >> 32)).wrapping_mul(FIBONACCI);
    if hash >> (u64::BITS - SAMPLE_BITS) == 0 {
        bytes << SAMPLE_BITS
    } else {
        0
    }
}

#[inline]
fn added(block: *mut u8, bytes: usize) -> *mut u8 {
    let weight = weight(block, bytes);
    if weight != 0 && !block.is_null() {
        ALLOCATED.fetch_add(weight, Ordering::Relaxed);
    }
    block
}

#[inline]
fn removed(block: *mut u8, bytes: usize) {
    let weight = weight(block, bytes);
    if weight != 0 {
        ALLOCATED.fetch_sub(weight, Ordering::Relaxed);
    }
}

// SAFETY: every call goes to the wrapped allocator unchanged, and counting neither allocates nor panics.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Counting<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises hold for the wrapped allocator too.
        added(unsafe { self.0.alloc(layout) }, layout.size())
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        added(unsafe { self.0.alloc_zeroed(layout) }, layout.size())
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: as in `alloc`.
        let moved = unsafe { self.0.realloc(block, layout, bytes) };
        if !moved.is_null() {
            removed(block, layout.size());
        }
        added(moved, bytes)
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        removed(block, layout.size());
        // SAFETY: as in `alloc`.
        unsafe { self.0.dealloc(block, layout) };
    }
}

#[cfg(test)]
mod tests {
    use std::alloc::System;

    use super::*;

    #[test]
    fn the_estimate_follows_blocks_of_any_size_and_returns_to_zero() {
        const BLOCKS: usize = 40_000;
        let allocator = Counting(System);
        let is_near = |bytes: usize| allocated().abs_diff(bytes as u64) < bytes as u64 / 7;
        for size in [16, 100, 1_024, 1_500] {
            let [small, grown] = [size, 2 * size].map(|it| Layout::from_size_align(it, 8).unwrap());
            // SAFETY: no size is 0, and each block is resized and freed with its present layout.
            unsafe {
                let blocks: Vec<_> = (0..BLOCKS).map(|_| allocator.alloc(small)).collect();
                assert!(is_near(BLOCKS * size), "{size}: {}", allocated());
                let grow = |block| allocator.realloc(block, small, grown.size());
                let blocks: Vec<_> = blocks.into_iter().map(grow).collect();
                assert!(is_near(2 * BLOCKS * size), "{size}: {}", allocated());
                for block in blocks {
                    allocator.dealloc(block, grown);
                }
            }
            assert_eq!(allocated(), 0);
        }
    }
}
