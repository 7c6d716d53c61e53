//! What time it is at the node to which a stream leads.
//!
//! Invariant: the node's own clock is never behind what is said here, if the rates of the two clocks differ by less than
//! [`DRIFT`]. So a node that was stopped sees how old the messages are that it finds, though no two machines agree on
//! the time.

use std::time::Duration;

use crate::{deadline::DRIFT, lease_time::LeaseTime};

/// See the module. It counts from when the stream was opened there.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeClock {
    said: Duration,
    heard: LeaseTime,
}

impl NodeClock {
    /// The node has just been heard for the first time.
    pub(super) const fn begin(now: LeaseTime) -> Self {
        Self {
            said: Duration::ZERO,
            heard: now,
        }
    }

    /// The time there, or somewhat earlier.
    fn at(&self, now: LeaseTime) -> Duration {
        let passed = now - self.heard;
        self.said + passed - passed / DRIFT
    }

    /// The same, as the node takes it.
    pub(super) fn millis(&self, now: LeaseTime) -> u64 {
        u64::try_from(self.at(now).as_millis()).unwrap_or(u64::MAX)
    }

    /// The node has said what time it is.
    pub(super) fn hear(&mut self, said: Duration, now: LeaseTime) {
        self.said = self.at(now).max(said);
        self.heard = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_never_runs_ahead_and_comes_nearer_with_each_answer() {
        let begun = LeaseTime::now();
        let after = |seconds| begun + Duration::from_secs(seconds);
        let mut clock = NodeClock::begin(begun);
        assert_eq!(clock.at(after(1_000)), Duration::from_secs(999));
        // The answer to the opening took three seconds.
        clock.hear(Duration::from_secs(1_003), after(1_000));
        assert_eq!(clock.at(after(1_000)), Duration::from_secs(1_003));
        // This one was read late.
        clock.hear(Duration::from_secs(1_003), after(2_000));
        assert_eq!(clock.at(after(2_000)), Duration::from_secs(2_002));
    }
}
