//! Timers that fire together. Waking an idle node costs more than most of its periodic work, so its timers count their
//! periods from one origin.
//!
//! Invariant: a tick is due at most one period after the last. Alignment only ever makes a timer earlier.

use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep, interval_at, sleep_until};

/// The origin of a node's periodic timers.
#[derive(Clone, Copy, Debug)]
pub struct Ticks {
    origin: Instant,
}

impl Default for Ticks {
    fn default() -> Self {
        let origin = Instant::now();
        Self { origin }
    }
}

impl Ticks {
    /// Ticks at once, and then at the multiples of `period`, which must not be zero. Missed ticks make one late tick.
    #[must_use]
    pub fn every(self, period: Duration) -> Interval {
        let mut ticks = interval_at(self.round_down(Instant::now(), period), period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks
    }

    /// Sleeps until the next multiple of `period`.
    pub fn sleep(self, period: Duration) -> Sleep {
        sleep_until(self.round_down(Instant::now(), period) + period)
    }

    /// The last multiple of `period` that is not after `time`.
    #[must_use]
    pub fn round_down(self, time: Instant, period: Duration) -> Instant {
        let elapsed = time.duration_since(self.origin).as_nanos();
        let excess = elapsed.checked_rem(period.as_nanos()).unwrap_or(0);
        time - Duration::from_nanos(u64::try_from(excess).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const PERIOD: Duration = Duration::from_millis(100);

    #[tokio::test(start_paused = true)]
    async fn timers_keep_their_phase_whenever_they_begin_and_however_late_they_are() {
        let ticks = Ticks::default();
        let millis = |time: Instant| (time - ticks.origin).as_millis();
        advance(Duration::from_millis(130)).await;
        assert_eq!(millis(ticks.sleep(PERIOD).deadline()), 200);
        let mut every = ticks.every(PERIOD);
        assert_eq!(millis(every.tick().await), 100);
        assert_eq!(millis(every.tick().await), 200);
        assert_eq!(millis(ticks.sleep(PERIOD).deadline()), 300);
        advance(Duration::from_millis(350)).await;
        assert_eq!(millis(every.tick().await), 300);
        assert_eq!(millis(every.tick().await), 600);
    }
}
