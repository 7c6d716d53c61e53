//! Whether a peer answers.
//!
//! Invariant: heartbeats and entries, which keep a follower from electing, go only to a peer that
//! answers, or of which nothing is known. A leader that can be heard but hears nobody must not keep
//! its followers from electing one that can serve (CheckQuorum; openraft issue 2080). A peer that
//! was asked nothing does not count as silent.
//!
//! A silent peer gets empty heartbeats, which only ask whether it is there.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::{Duration, Instant},
};

use tokio::{sync::Notify, time::timeout};

/// A peer whose answer is overdue for longer is silent: just below a leader's lease at the default
/// election timeout, after which it may not serve anyway.
const SILENT: Duration = Duration::from_millis(700);
/// How long entries wait for a silent peer before Raft gets them back and retries. This bounds how
/// long an ended replication stays around.
const HELD_BACK: Duration = Duration::from_secs(4);
/// Enough for the answer of a peer that has just come back.
const ROUND_TRIP: Duration = Duration::from_millis(150);

/// How long a peer has owed an answer.
pub struct Liveness {
    began: Instant,
    /// Milliseconds from `began` to the first message after the last answer; 0 if there is none.
    asked: AtomicU64,
    /// Milliseconds that the last probe took; 0 if it failed.
    round_trip: AtomicU64,
    again: Notify,
    /// The last entries were not answered.
    entries_fail: AtomicBool,
}

impl Default for Liveness {
    /// Nothing was asked yet.
    fn default() -> Self {
        Self {
            began: Instant::now(),
            asked: AtomicU64::new(0),
            round_trip: AtomicU64::new(0),
            again: Notify::new(),
            entries_fail: AtomicBool::new(false),
        }
    }
}

impl Liveness {
    /// A message was sent that the peer has to answer.
    pub fn asked(&self) {
        let now = self.elapsed().max(1);
        // If an earlier message is still unanswered, its time counts.
        let _ = self
            .asked
            .compare_exchange(0, now, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// The peer has answered something.
    pub fn answered(&self) {
        self.asked.store(0, Ordering::Relaxed);
        self.again.notify_waiters();
    }

    /// Notes how long a probe took; zero if it failed.
    pub fn set_round_trip(&self, time: Duration) {
        let millis = u64::try_from(time.as_millis()).unwrap_or_default();
        self.round_trip.store(millis, Ordering::Relaxed);
    }

    /// A time limit that is meant for a quick link, plus what a round trip to this peer takes.
    pub fn allow(&self, limit: Duration) -> Duration {
        limit + Duration::from_millis(self.round_trip.load(Ordering::Relaxed))
    }

    /// Notes whether the last entries went unanswered.
    pub fn set_entries_fail(&self, fail: bool) {
        self.entries_fail.store(fail, Ordering::Relaxed);
    }

    /// True if they did. Heartbeats then share their connection and their fate: a leader that cannot replicate must not
    /// keep its followers from electing.
    pub fn entries_fail(&self) -> bool {
        self.entries_fail.load(Ordering::Relaxed)
    }

    fn elapsed(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// True if it has owed an answer for too long.
    pub fn is_silent(&self) -> bool {
        match self.asked.load(Ordering::Relaxed) {
            0 => false,
            asked => {
                Duration::from_millis(self.elapsed().saturating_sub(asked)) > self.allow(SILENT)
            }
        }
    }

    /// How long a listing waits for the peer: `limit`, or about a round trip if it is silent anyway.
    pub fn timeout(&self, limit: Duration) -> Duration {
        if self.is_silent() {
            return limit.min(ROUND_TRIP);
        }
        self.allow(limit)
    }

    /// Waits until the peer answers; false if it stays silent.
    pub async fn answers(&self) -> bool {
        self.answers_within(HELD_BACK).await
    }

    async fn answers_within(&self, limit: Duration) -> bool {
        let again = self.again.notified();
        !self.is_silent() || timeout(limit, again).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Liveness {
        /// Of a peer that has owed an answer for too long.
        pub fn silent() -> Self {
            Self {
                began: Instant::now() - SILENT * 10,
                asked: AtomicU64::new(1),
                ..Self::default()
            }
        }
    }

    #[tokio::test]
    async fn entries_are_given_back_if_a_peer_stays_silent_and_sent_once_it_answers() {
        let liveness = Liveness::silent();
        assert!(!liveness.answers_within(Duration::ZERO).await);
        let (answers, ()) = tokio::join!(liveness.answers(), async { liveness.answered() });
        assert!(answers);
    }

    #[test]
    fn a_slow_peer_gets_its_round_trip_on_top_of_every_limit() {
        let liveness = Liveness::silent();
        liveness.set_round_trip(SILENT * 1_000);
        assert!(!liveness.is_silent());
        assert_eq!(liveness.timeout(SILENT), SILENT * 1_001);
        liveness.set_round_trip(Duration::ZERO);
        assert_eq!(liveness.timeout(SILENT), ROUND_TRIP);
    }

    #[test]
    fn only_what_was_asked_makes_a_peer_silent() {
        let liveness = Liveness {
            began: Instant::now() - SILENT * 10,
            ..Liveness::default()
        };
        assert!(!liveness.is_silent());
        liveness.asked.store(1, Ordering::Relaxed);
        assert!(liveness.is_silent());
        liveness.asked();
        assert!(liveness.is_silent());
        liveness.answered();
        assert!(!liveness.is_silent());
        liveness.asked();
        assert!(!liveness.is_silent());
    }
}
