//! Makes the allocator's pages follow what the node needs, so that resident memory shrinks when data does.
//!
//! Invariant: huge pages, once stopped, stay off.

use super::{Memory, host};

/// Unused pages are collected once in so many looks. mimalloc does it only for a thread that allocates much.
const COLLECTION_LOOKS: u64 = 10;
/// With so many shards, huge pages waste 64 MiB.
const MAX_SHARDS_ON_HUGE_PAGES: usize = 32;
/// With less memory, huge pages waste over a twentieth of it.
const MIN_BYTES_ON_HUGE_PAGES: u64 = 1 << 30;
/// Larger huge pages are never used. On arm64 they can have 32 or 512 MiB.
const MAX_HUGE_PAGE_BYTES: u64 = 2 << 20;
/// A node that has grown beyond this gets no more huge pages. The kernel would keep filling the holes that the allocator
/// makes in them, so memory would never come back after a peak.
const MAX_BYTES_IN_HUGE_PAGES: u64 = 128 << 20;
/// Pages that a busy node has freed within the allocator's usual delay can take so many bytes, with what it adds
/// between two looks.
const UNPURGED_BYTES: u64 = 128 << 20;
/// Prompt purging frees memory itself, so it goes on for so many looks after the last shortage.
const PROMPT_LOOKS: u64 = 100;

/// Looks after the allocator.
#[derive(Default)]
pub struct Pages {
    looks: u64,
    /// Until this look, freed pages go back to the system at once.
    prompt_until: u64,
    has_grown: bool,
}

impl Pages {
    /// To be called at each look.
    pub fn tend(&mut self, memory: &Memory) {
        let below_fuse = memory.thresholds().fuse.saturating_sub(memory.resident());
        lockstep_allocator::purge_promptly(self.must_purge(below_fuse));
        if self.looks.is_multiple_of(COLLECTION_LOOKS) {
            lockstep_allocator::collect();
        }
        if !self.has_grown && memory.resident() > MAX_BYTES_IN_HUGE_PAGES {
            self.has_grown = true;
            stop_huge_pages();
        }
    }

    /// Purging at once can double the CPU time of large values, so only a node does it whose free pages could blow the fuse.
    const fn must_purge(&mut self, below_fuse: u64) -> bool {
        self.looks += 1;
        if below_fuse < UNPURGED_BYTES {
            self.prompt_until = self.looks + PROMPT_LOOKS;
        }
        self.looks < self.prompt_until
    }
}

/// Turns huge pages off for this process if it has little memory, or they are large. Call it before any thread starts,
/// because the first allocations of each thread would make several of them resident.
pub fn fit_pages_to_limit(configured: Option<u64>) {
    let is_small = host::limit(configured).is_some_and(|limit| limit < MIN_BYTES_ON_HUGE_PAGES);
    if is_small || host::huge_page_bytes().is_some_and(|bytes| bytes > MAX_HUGE_PAGE_BYTES) {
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
fn stop_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = nix::sys::prctl::set_thp_disable(true) {
        tracing::warn!(%error, "huge pages stay on: the node uses more memory");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prompt_purging_outlasts_the_shortage() {
        let mut pages = Pages::default();
        assert!(!pages.must_purge(UNPURGED_BYTES));
        assert!(pages.must_purge(UNPURGED_BYTES - 1));
        let end = (1..1_000).find(|_| !pages.must_purge(u64::MAX));
        assert_eq!(end, Some(PROMPT_LOOKS));
    }
}
