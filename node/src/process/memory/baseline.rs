//! Live memory without its brief peaks.
//!
//! A snapshot, or a follower that catches up, takes some percent of a small node's memory for seconds. That is more than
//! lies between two thresholds, and refusing a small user would not end the peak. So the baseline rises with what users
//! store, and otherwise only slowly.
//!
//! Invariant: the baseline is never above live memory, and reaches it unless that falls again.

use std::time::Duration;

/// The users' estimated sizes leave out the allocator's overhead, so their growth counts so many times.
const GROWTH_FACTOR: u64 = 2;
/// The most that counts as a peak, in percent of the limit, in case the users' sizes are underestimated.
const MAX_PEAK_PERCENT: u64 = 6;
/// The time in which the baseline rises by a percent of the limit although no user grows.
const TIME_PER_PERCENT: Duration = Duration::from_secs(20);

/// See the module. All sizes are in bytes.
#[derive(Debug, Default)]
pub(super) struct Baseline {
    /// The last result, and what all users took then.
    last: Option<(u64, u64)>,
}

impl Baseline {
    /// The baseline now, `elapsed` after the last call.
    pub(super) fn measure(&mut self, live: u64, users: u64, limit: u64, elapsed: Duration) -> u64 {
        let drift = (limit / 100) as f64 * elapsed.div_duration_f64(TIME_PER_PERCENT);
        let expected = self.last.map_or(live, |(baseline, before)| {
            let grown = GROWTH_FACTOR * users.saturating_sub(before);
            baseline + grown + drift as u64
        });
        let least = live.saturating_sub(limit / 100 * MAX_PEAK_PERCENT);
        let baseline = expected.clamp(least, live);
        self.last = Some((baseline, users));
        baseline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_growth_at_once_and_other_memory_slowly() {
        let mut baseline = Baseline::default();
        let mut after = |seconds, live, users| {
            baseline.measure(live, users, 1_000, Duration::from_secs(seconds))
        };
        assert_eq!([after(0, 500, 300), after(0, 560, 340)], [500, 560]);
        assert_eq!([after(2, 600, 340), after(0, 555, 340)], [561, 555]);
        assert_eq!([after(20, 600, 340), after(100, 600, 340)], [565, 600]);
        assert_eq!([after(0, 800, 340), after(120, 800, 340)], [740, 800]);
    }
}
