//! Exponential backoff for handovers, by shard or by node.
//!
//! Invariant: a key that is not tried again soon after its wait is forgotten, so there are no more entries than keys in use.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// An attempt that comes this long after the last wait has ended counts as a first one.
const FORGET: Duration = Duration::from_secs(20);

/// The waits of all keys.
#[derive(Debug)]
pub(super) struct Backoff<K> {
    first: Duration,
    longest: Duration,
    /// The length and the end of each key's last wait.
    waits: BTreeMap<K, (Duration, Instant)>,
}

impl<K: Ord> Backoff<K> {
    pub(super) const fn new(first: Duration, longest: Duration) -> Self {
        Self {
            first,
            longest,
            waits: BTreeMap::new(),
        }
    }

    /// Starts a wait, twice as long as the key's last one, and returns its length.
    pub(super) fn start(&mut self, key: K, now: Instant) -> Duration {
        self.waits.retain(|_, (_, end)| now < *end + FORGET);
        let doubled = self.waits.get(&key).map(|(last, _)| *last * 2);
        let wait = doubled.unwrap_or(self.first).min(self.longest);
        self.waits.insert(key, (wait, now + wait));
        wait
    }

    pub(super) fn is_waiting(&self, key: &K, now: Instant) -> bool {
        self.waits.get(key).is_some_and(|(_, end)| now < *end)
    }
}
