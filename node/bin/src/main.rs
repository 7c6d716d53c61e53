//! `lockstep-node`: the server's library, with an allocator and the commit that it is built from.
//!
//! Invariant: nothing else is here, because every commit compiles this crate again.

use std::process::ExitCode;

use mimalloc::MiMalloc;

/// Requests cause many small allocations that another thread frees, which is the worst case for the
/// system's allocator.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    lockstep_allocator::limit_c_heap();
    lockstep_allocator::purge_fully();
    lockstep_node::program::main(env!("LOCKSTEP_COMMIT"))
}
