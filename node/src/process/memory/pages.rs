//! Makes the allocator's pages follow what the node needs, so that resident memory shrinks when data does.
//!
//! Invariant: huge pages, once stopped, stay off.

use std::hint::black_box;

use super::host;

/// Allocations at each look, and their size: see [`return_unused_pages`].
const NUDGES: usize = 1_000;
const NUDGE_BYTES: usize = 2 << 10;
/// With so many shards, huge pages waste 64 MiB.
const MAX_SHARDS_ON_HUGE_PAGES: usize = 32;
/// With less memory, huge pages waste over a twentieth of it.
const MIN_BYTES_ON_HUGE_PAGES: u64 = 1 << 30;
/// A node that has grown beyond this gets no more huge pages. The kernel would keep filling the holes that the allocator
/// makes in them, so memory would never come back after a peak.
pub(super) const MAX_BYTES_IN_HUGE_PAGES: u64 = 128 << 20;
/// Pages that a busy node has freed within the allocator's usual delay can take so many bytes, with what it adds
/// between two looks.
const UNPURGED_BYTES: u64 = 128 << 20;
/// Prompt purging frees memory itself, so it goes on for so many looks after the last shortage.
const PROMPT_LOOKS: u32 = 100;

/// Decides when freed pages go back to the system at once. That can double the CPU time of large values, so a node with
/// enough spare memory keeps them for reuse.
#[derive(Default)]
pub(super) struct Purging {
    looks_left: u32,
}

impl Purging {
    /// Takes a look at the node's [spare](super::Memory::spare) bytes.
    pub(super) const fn is_urgent(&mut self, spare: u64) -> bool {
        self.looks_left = match spare < UNPURGED_BYTES {
            true => PROMPT_LOOKS,
            false => self.looks_left.saturating_sub(1),
        };
        self.looks_left > 0
    }
}

/// Turns huge pages off for this process if it has little memory. Call it before any thread starts, because the first
/// allocations of each thread would make several of them resident.
pub fn fit_pages_to_limit(configured: Option<u64>) {
    if host::limit(configured).is_some_and(|limit| limit < MIN_BYTES_ON_HUGE_PAGES) {
        stop_huge_pages();
    }
}

/// Turns huge pages off for this process if it may hold many shards. The allocator uses them, which makes locks a tenth
/// faster, but also makes 2 MiB of Raft's untouched buffers resident for each replica.
pub fn fit_pages_to_shards(shards: usize) {
    if shards > MAX_SHARDS_ON_HUGE_PAGES {
        stop_huge_pages();
    }
}

/// Those that the process has stay, until the allocator returns a part of them.
pub(super) fn stop_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = nix::sys::prctl::set_thp_disable(true) {
        tracing::warn!(%error, "huge pages stay on: the node uses more memory");
    }
}

/// Lets the allocator return unused pages to the system. mimalloc collects a thread's pages once in 10,000 allocations
/// of over 1 KiB, which an idle node takes long to make; `mi_collect` would need `unsafe`.
pub(super) fn return_unused_pages() {
    for _ in 0..NUDGES {
        drop(black_box(Vec::<u8>::with_capacity(NUDGE_BYTES)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prompt_purging_outlasts_the_shortage() {
        let mut purging = Purging::default();
        assert!(!purging.is_urgent(UNPURGED_BYTES));
        assert!(purging.is_urgent(UNPURGED_BYTES - 1));
        let end = (1..1_000).find(|_| !purging.is_urgent(u64::MAX));
        assert_eq!(end, Some(PROMPT_LOOKS));
    }
}
