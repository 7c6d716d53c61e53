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
    last: Option<Measurement>,
}

#[derive(Clone, Copy, Debug)]
struct Measurement {
    baseline: u64,
    live: u64,
    /// What all users took.
    users: u64,
}

impl Baseline {
    /// The baseline now. `gaps` is the part of `live` that deletions have freed.
    pub(super) fn measure(&mut self, live: u64, gaps: u64, users: u64, limit: u64) -> u64 {
        let max_overhead = limit / 100 * MAX_OVERHEAD_PERCENT;
        let expected = self.last.map_or(live, |last| {
            let mut change = GROWTH_FACTOR * (users.cast_signed() - last.users.cast_signed());
            // Other leaders may still admit a large user, whose values then fill the gaps and take no more memory.
            if gaps > max_overhead {
                change = change.min(live.saturating_sub(last.live).cast_signed());
            }
            last.baseline.saturating_add_signed(change)
        });
        let baseline = expected.clamp(live.saturating_sub(max_overhead), live);
        self.last = Some(Measurement {
            baseline,
            live,
            users,
        });
        baseline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_what_users_store_and_hides_a_bounded_overhead() {
        let mut baseline = Baseline::default();
        let mut after = |live, users| baseline.measure(live, 0, users, 1_000);
        assert_eq!([after(500, 300), after(560, 340)], [500, 560]);
        assert_eq!([after(600, 340), after(555, 340)], [560, 555]);
        assert_eq!([after(600, 330), after(600, 340)], [535, 555]);
        assert_eq!([after(800, 340), after(800, 400)], [720, 800]);
    }

    #[test]
    fn values_that_fill_gaps_do_not_raise_it() {
        let mut baseline = Baseline::default();
        let mut after = |live, gaps, users| baseline.measure(live, gaps, users, 1_000);
        assert_eq!([after(860, 0, 500), after(860, 300, 250)], [860, 780]);
        assert_eq!(after(860, 200, 340), 780);
        assert_eq!(after(880, 200, 360), 800, "these did not fit");
        assert_eq!(after(880, 50, 390), 860, "the gaps are used up");
    }
}
