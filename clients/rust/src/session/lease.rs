//! How long a session is known to live, and when to renew it.
//!
//! Invariant: the lease ends no later than a TTL, less [`RATE_MARGIN`], after a confirmed
//! keep-alive was sent. So it is over before the cluster can give the session up, unless one clock
//! runs faster than another by more than that margin, which is hundreds of times what real clocks
//! do.

use std::time::Duration;

use crate::{
    config::{
        KEEP_ALIVE_ANSWERS_PER_TTL, MAX_KEEP_ALIVE_INTERVAL, MAX_KEEP_ALIVE_PATIENCE,
        MIN_KEEP_ALIVE_PATIENCE,
    },
    lease_time::LeaseTime,
};

/// The part of a TTL that is given up for clocks that do not run at one rate: a twentieth.
pub(crate) const RATE_MARGIN: u32 = 20;

/// The lease of one session.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    ttl: Duration,
    /// When the latest confirmed keep-alive was sent.
    confirmed: LeaseTime,
    /// How long the latest answer to a keep-alive took.
    round_trip: Duration,
    /// How long before its end the holder stops relying on it.
    head_start: Duration,
}

impl Lease {
    pub(super) const fn new(ttl: Duration, opened: LeaseTime) -> Self {
        Self {
            ttl,
            confirmed: opened,
            round_trip: Duration::ZERO,
            head_start: Duration::ZERO,
        }
    }

    pub(super) const fn ttl(&self) -> Duration {
        self.ttl
    }

    /// When the session is lost unless confirmed before.
    pub(super) fn ends(&self) -> LeaseTime {
        self.confirmed + (self.ttl - self.ttl / RATE_MARGIN)
    }

    /// A keep-alive that was sent then is confirmed. Late answers to early ones change nothing.
    pub(super) fn confirm(&mut self, sent: LeaseTime, ttl: Duration) {
        if sent >= self.confirmed {
            self.confirmed = sent;
            self.ttl = ttl;
        }
    }

    /// A keep-alive was answered after so long.
    pub(super) const fn note_round_trip(&mut self, time: Duration) {
        self.round_trip = time;
    }

    pub(super) const fn set_head_start(&mut self, head_start: Duration) {
        self.head_start = head_start;
    }

    /// The time between keep-alives: three in a TTL. A head start shortens it by as much, so that as long an outage
    /// is survived; but they come at most four times as often.
    pub(super) fn interval(&self) -> Duration {
        let usual = (self.ttl / 3).min(MAX_KEEP_ALIVE_INTERVAL);
        usual.saturating_sub(self.head_start).max(usual / 4)
    }

    /// How long an answer to a keep-alive is awaited before its node counts as silent. Longer while answers are slow, so
    /// that the operations of a slow session are not moved from node to node.
    pub(super) fn patience(&self) -> Duration {
        let usual = (self.ttl / KEEP_ALIVE_ANSWERS_PER_TTL)
            .clamp(MIN_KEEP_ALIVE_PATIENCE, MAX_KEEP_ALIVE_PATIENCE);
        usual.max((self.round_trip * 2).min(self.ttl / 3))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_ends_a_twentieth_before_the_ttl() {
        let opened = LeaseTime::now();
        let mut lease = Lease::new(Duration::from_secs(10), opened);
        assert_eq!(lease.ends() - opened, Duration::from_millis(9_500));
        let sent = opened + Duration::from_secs(4);
        lease.confirm(sent, Duration::from_secs(20));
        assert_eq!(lease.ends() - sent, Duration::from_secs(19));
        lease.confirm(opened, Duration::from_secs(3_600));
        assert_eq!(lease.ends() - sent, Duration::from_secs(19));
    }
}
