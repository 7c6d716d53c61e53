//! Live memory without the node's passing overhead.
//!
//! A snapshot, a follower that catches up, or the draining of a backlog takes some percent of a small node's memory, for
//! seconds or minutes. That is more than lies between two thresholds, and refusing a small user would free none of it.
//! So the baseline moves with what users store.
//!
//! Invariant: the baseline is never above live memory, and at most [`MAX_OVERHEAD_PERCENT`] of the limit below it.

/// The users' estimated sizes leave out the allocator's overhead, so a change of them counts so many times.
const GROWTH_FACTOR: i64 = 2;
/// The most that counts as overhead, in percent of the limit, in case the users' sizes are underestimated.
const MAX_OVERHEAD_PERCENT: u64 = 8;

/// See the module. All sizes are in bytes.
#[derive(Debug, Default)]
pub(super) struct Baseline {
    /// The last result, and what all users took then.
    last: Option<(u64, u64)>,
}

impl Baseline {
    /// The baseline now.
    pub(super) fn measure(&mut self, live: u64, users: u64, limit: u64) -> u64 {
        let expected = self.last.map_or(live, |(baseline, before)| {
            let change = users.cast_signed() - before.cast_signed();
            baseline.saturating_add_signed(GROWTH_FACTOR * change)
        });
        let least = live.saturating_sub(limit / 100 * MAX_OVERHEAD_PERCENT);
        let baseline = expected.clamp(least, live);
        self.last = Some((baseline, users));
        baseline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_what_users_store_and_hides_a_bounded_overhead() {
        let mut baseline = Baseline::default();
        let mut after = |live, users| baseline.measure(live, users, 1_000);
        assert_eq!([after(500, 300), after(560, 340)], [500, 560]);
        assert_eq!([after(600, 340), after(555, 340)], [560, 555]);
        assert_eq!([after(600, 330), after(600, 340)], [535, 555]);
        assert_eq!([after(800, 340), after(800, 400)], [720, 800]);
    }
}
