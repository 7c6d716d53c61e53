//! Tells the node's two allocators, mimalloc and glibc's, to return freed memory to the system.
//!
//! Invariant: no other crate of the product needs `unsafe`.

mod purge;

pub use purge::{collect, purge_fully, purge_promptly};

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
