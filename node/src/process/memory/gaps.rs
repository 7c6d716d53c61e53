//! How much of the resident memory is free: the gaps that deletions have left between live values.
//!
//! The allocator cannot return such gaps to the system, but new values fill them. RocksDB and the threads' stacks take
//! memory that the allocator never sees, so gaps are measured against the moment at which the most was allocated.
//!
//! Invariant: gaps are never larger than what was freed since that moment.

/// A fall of allocated memory by one part in so many of its peak is a large deletion: more than a snapshot frees when it ends.
const DELETION_PARTS: u64 = 8;

/// See the module. All sizes are in bytes.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    peak_allocated: u64,
    resident_at_peak: u64,
    /// Less allocated memory than this shows that a large deletion has begun, or goes on.
    deletion_below: u64,
    resident_after_deletion: u64,
}

impl Gaps {
    /// The size of the gaps now.
    pub(super) fn measure(&mut self, resident: u64, allocated: u64) -> u64 {
        if allocated >= self.peak_allocated {
            (self.peak_allocated, self.resident_at_peak) = (allocated, resident);
        }
        if allocated < self.deletion_below {
            (self.deletion_below, self.resident_after_deletion) = (allocated, resident);
        }
        let below = allocated.saturating_sub(self.peak_allocated / DELETION_PARTS);
        self.deletion_below = self.deletion_below.max(below);
        let freed = self.peak_allocated - allocated;
        let returned = self.resident_at_peak.saturating_sub(resident);
        freed.saturating_sub(returned)
    }

    /// Resident memory at the moment at which the most was allocated.
    pub(super) const fn resident_at_peak(&self) -> u64 {
        self.resident_at_peak
    }

    /// Resident memory at the end of the latest large deletion; 0 before the first. New values fit into the gaps for as
    /// long as it stays there.
    pub(super) const fn resident_after_deletion(&self) -> u64 {
        self.resident_after_deletion
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_what_was_freed_and_not_returned() {
        let mut gaps = Gaps::default();
        assert_eq!([gaps.measure(300, 200), gaps.measure(620, 500)], [0, 0]);
        assert_eq!(gaps.measure(620, 150), 350);
        assert_eq!(gaps.measure(700, 150), 350, "what RocksDB takes is no gap");
        assert_eq!(gaps.measure(400, 150), 130);
        assert_eq!([gaps.measure(620, 400), gaps.measure(620, 500)], [100, 0]);
    }

    #[test]
    fn only_a_large_deletion_is_remembered() {
        let mut gaps = Gaps::default();
        let mut after = |resident, allocated| {
            gaps.measure(resident, allocated);
            gaps.resident_after_deletion()
        };
        assert_eq!([after(620, 560), after(640, 500)], [0, 0]);
        assert_eq!([after(700, 480), after(810, 200)], [700, 810]);
        assert_eq!([after(820, 400), after(825, 350)], [810, 810]);
        assert_eq!(after(830, 300), 830);
    }
}
