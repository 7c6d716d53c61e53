//! A shard's time, as this replica counts it; timeouts of waits follow it.
//!
//! Every replica counts, whether it leads or not: from the time in the last batch that it applied,
//! by its own monotonic clock. A leader puts its count into each batch.
//!
//! Invariant: the time never goes back, and (except for differences in clock rates) no count is
//! ahead of the time that has passed, because a batch is applied no earlier than it was made. So a
//! wait never ends early. It ends late only by as much as a new leader lagged behind, or by the
//! time in which no replica of the shard ran. No wall clock is involved, so a wrong one changes
//! nothing.

use std::time::{Duration, Instant};

use lockstep_model::{Millis, ShardTime};
use parking_lot::Mutex;

/// A shard's time.
#[derive(Default)]
pub struct ShardClock {
    /// None until a batch was applied. Replicas open at different moments, so a count from there would put some ahead of
    /// the first leader, and the time would jump when one of them took over.
    anchor: Mutex<Option<Anchor>>,
}

/// What the time was, and when.
#[derive(Clone, Copy)]
struct Anchor {
    time: ShardTime,
    at: Instant,
}

impl Anchor {
    fn count(self, now: Instant) -> ShardTime {
        let passed = now.saturating_duration_since(self.at);
        self.time.plus(millis(passed))
    }
}

impl ShardClock {
    /// The shard's time at a moment.
    #[must_use]
    pub fn at(&self, now: Instant) -> ShardTime {
        let anchor = *self.anchor.lock();
        anchor.map_or(ShardTime(0), |anchor| anchor.count(now))
    }

    /// The shard's time.
    #[must_use]
    pub fn now(&self) -> ShardTime {
        self.at(Instant::now())
    }

    /// The last batch applied here had this time. If this replica has counted further, it continues
    /// from its own count.
    pub fn applied(&self, time: ShardTime, now: Instant) {
        let mut anchor = self.anchor.lock();
        if anchor.is_none_or(|anchor| time > anchor.count(now)) {
            *anchor = Some(Anchor { time, at: now });
        }
    }

    /// How long until the shard reaches this time, if nothing goes wrong.
    #[must_use]
    pub fn until(&self, time: ShardTime) -> Duration {
        Duration::from_millis(time.since(self.now()).0)
    }
}

fn millis(duration: Duration) -> Millis {
    Millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn it_counts_on_from_what_was_applied_and_never_goes_back() {
        let begin = Instant::now();
        let clock = ShardClock::default();
        clock.applied(ShardTime(1_000), begin + 10 * MS);
        assert_eq!(clock.at(begin + 15 * MS), ShardTime(1_005));
        // An entry that was on its way while this replica counted on.
        clock.applied(ShardTime(1_003), begin + 15 * MS);
        assert_eq!(clock.at(begin + 15 * MS), ShardTime(1_005));
        assert_eq!(clock.at(begin), ShardTime(1_000));
    }

    #[test]
    fn a_replica_that_opened_early_is_not_ahead_of_the_first_leader() {
        let (follower, begin) = (ShardClock::default(), Instant::now());
        assert_eq!(follower.at(begin + 900 * MS), ShardTime(0));
        follower.applied(ShardTime(0), begin + 900 * MS);
        assert_eq!(follower.at(begin + 1_000 * MS), ShardTime(100));
    }

    /// A leader's death costs a timed wait nothing where the next one has kept up.
    #[test]
    fn whoever_takes_over_has_counted_on() {
        let begin = Instant::now();
        let (leader, follower) = (ShardClock::default(), ShardClock::default());
        leader.applied(ShardTime(500), begin);
        let batch = leader.at(begin + 20 * MS);
        follower.applied(batch, begin + 25 * MS);
        let later = begin + 60_000 * MS;
        assert_eq!(leader.at(later), ShardTime(60_500));
        assert_eq!(follower.at(later), ShardTime(60_495));
    }
}
