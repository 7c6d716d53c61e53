//! How much of the resident memory is free: the gaps that deletions have left between live values.
//!
//! The allocator cannot return such gaps to the system, but new values fill them. RocksDB and the threads' stacks take
//! memory that the allocator never sees, so gaps are measured against the moment at which the most was allocated.
//!
//! Invariant: gaps are never larger than what was freed since that moment.

/// See the module. All sizes are in bytes.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    peak_allocated: u64,
    resident_at_peak: u64,
}

impl Gaps {
    /// The size of the gaps now.
    pub(super) fn measure(&mut self, resident: u64, allocated: u64) -> u64 {
        if allocated >= self.peak_allocated {
            (self.peak_allocated, self.resident_at_peak) = (allocated, resident);
        }
        let freed = self.peak_allocated - allocated;
        let returned = self.resident_at_peak.saturating_sub(resident);
        freed.saturating_sub(returned)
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
}
