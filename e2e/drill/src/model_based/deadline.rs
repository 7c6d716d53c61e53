//! When a TTL, a delay or an id window ends, as far as a client can know.
//!
//! Invariant: the end in the cluster lies between `earliest` and `latest`, or the cluster is wrong.

use std::time::{Duration, Instant};

use super::program::Span;

/// How exact a running cluster has to be.
const SLACK: Duration = Duration::from_millis(300);

/// When a call took effect: after it was sent, and before it was answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) sent: Instant,
    pub(super) answered: Instant,
}

impl Call {
    /// A call that was sent then, and has just been answered.
    pub(super) fn since(sent: Instant) -> Self {
        let answered = Instant::now();
        Self { sent, answered }
    }

    /// The end of a span that began with this call.
    pub(super) fn plus(self, span: Span) -> Deadline {
        Deadline {
            earliest: self.sent + span.duration().saturating_sub(SLACK),
            latest: self.answered + span.duration() + SLACK,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Deadline {
    pub(super) earliest: Instant,
    pub(super) latest: Instant,
}

impl Deadline {
    pub(super) fn is_over(self, now: Instant) -> bool {
        self.latest <= now
    }

    /// True if a call that found so much time left agrees with it.
    pub(super) fn admits(self, call: Call, left: Duration) -> bool {
        call.answered + left >= self.earliest && call.sent + left <= self.latest
    }

    /// Allows for one more reading of a clock, in a failover, a restart or a backup.
    pub(super) fn widen(&mut self, by: Duration) {
        self.earliest = self.earliest.checked_sub(by).unwrap_or(self.earliest);
        self.latest += by;
    }
}
