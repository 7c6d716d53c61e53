//! Whether to let other tasks run before something is sent, in the hope that they add to it.
//!
//! A yield costs a system call and another poll. Under load it saves many messages; a lone request pays it at every
//! hop for nothing.
//!
//! Invariant: at least one send in [`PROBE_EVERY`] yields, and after one that gained something all do again.

/// After so many yields in a row that gained nothing, most are skipped.
const MAX_MISSES: u8 = 16;
/// How often it is tried again then.
const PROBE_EVERY: u8 = 8;

/// Whether yielding has paid lately.
#[derive(Debug, Default)]
pub struct AdaptiveYield {
    misses: u8,
    skips: u8,
}

impl AdaptiveYield {
    /// True if this send should yield first.
    pub const fn should_yield(&mut self) -> bool {
        let should = self.skips == 0;
        self.skips = self.skips.saturating_sub(1);
        should
    }

    /// Records whether a yield brought more to send.
    pub const fn record(&mut self, has_gained: bool) {
        self.misses = if has_gained {
            0
        } else {
            self.misses.saturating_add(1)
        };
        self.skips = if self.misses < MAX_MISSES {
            0
        } else {
            PROBE_EVERY - 1
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yields_become_rare_without_gain_and_return_with_it() {
        let mut policy = AdaptiveYield::default();
        let mut yields = |sends: u32, has_gained| {
            let mut count = 0;
            for _ in 0..sends {
                if policy.should_yield() {
                    policy.record(has_gained);
                    count += 1;
                }
            }
            count
        };
        assert_eq!(yields(16, false), 16);
        assert_eq!(yields(8_000, false), 1_000);
        assert_eq!(yields(100, true), 93);
    }
}
