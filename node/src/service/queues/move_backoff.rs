//! When a leader tries a queue again that has refused its messages. Each try writes them to that queue's log.
//!
//! Invariant: it is only about when to try, so forgetting it is safe.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// How long a queue is left alone after it has refused a message for the first time. Doubles each time.
const FIRST_REST: Duration = Duration::from_secs(1);
/// And at most: then there is room again soon enough for whoever made it.
pub(super) const LONGEST_REST: Duration = Duration::from_secs(30);

/// The destinations that have refused messages.
#[derive(Debug)]
pub(super) struct MoveBackoffs<K>(BTreeMap<K, MoveBackoff>);

#[derive(Clone, Copy, Debug)]
struct MoveBackoff {
    until: Instant,
    length: Duration,
}

impl<K> Default for MoveBackoffs<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> MoveBackoffs<K> {
    pub(super) fn is_resting(&self, to: &K, now: Instant) -> bool {
        self.0.get(to).is_some_and(|rest| now < rest.until)
    }

    pub(super) fn refused(&mut self, to: K, now: Instant) {
        let before = self.0.get(&to).map(|rest| rest.length * 2);
        let length = before.map_or(FIRST_REST, |length| length.min(LONGEST_REST));
        let until = now + length;
        self.0.insert(to, MoveBackoff { until, length });
    }

    pub(super) fn took(&mut self, to: &K) {
        self.0.remove(to);
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&K) -> bool) {
        self.0.retain(|to, _| keeps(to));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_refuses_is_tried_less_and_less_often_until_it_takes_something() {
        let (full, other) = (1, 2);
        let mut rests = MoveBackoffs::default();
        let mut now = Instant::now();
        let mut lengths = Vec::new();
        for _ in 0..7 {
            rests.refused(full, now);
            assert!(rests.is_resting(&full, now) && !rests.is_resting(&other, now));
            let rest = rests.0[&full];
            lengths.push(rest.length.as_secs());
            now = rest.until;
            assert!(!rests.is_resting(&full, now));
        }
        assert_eq!(lengths, [1, 2, 4, 8, 16, 30, 30]);
        rests.took(&full);
        rests.refused(full, now);
        assert_eq!(rests.0[&full].length, FIRST_REST);
    }
}
