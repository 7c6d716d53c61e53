//! A cache of what a node has looked up, which forgets what nobody uses.
//!
//! Sessions, producers and queues come and go, and most nodes never hear of their end. A map that forgot them only when it
//! is full would grow for hours.
//!
//! Invariant: it has at most its capacity. Below that, an entry stays for at least one period after its last use.

use std::{collections::HashMap, hash::Hash, mem::take, time::Duration};

use tokio::time::Instant;

/// Two generations of entries. Only insertions begin a new one, so a map that does not grow forgets nothing.
pub struct RecentMap<K, V> {
    /// Used in this period.
    young: HashMap<K, V>,
    /// Used in the one before.
    old: HashMap<K, V>,
    /// When this period began.
    since: Instant,
    period: Duration,
    capacity: usize,
}

impl<K: Eq + Hash, V: Clone> RecentMap<K, V> {
    /// An empty one.
    #[must_use]
    pub fn new(capacity: usize, period: Duration) -> Self {
        Self {
            young: HashMap::new(),
            old: HashMap::new(),
            since: Instant::now(),
            period,
            capacity,
        }
    }

    /// The value of a key, which counts as used.
    pub fn get(&mut self, key: &K) -> Option<V> {
        if let Some(value) = self.young.get(key) {
            return Some(value.clone());
        }
        let (key, value) = self.old.remove_entry(key)?;
        self.young.insert(key, value.clone());
        Some(value)
    }

    /// Gives a key a value.
    pub fn insert(&mut self, key: K, value: V) {
        self.remove(&key);
        let is_full = |map: &Self| map.young.len() + map.old.len() >= map.capacity.max(1);
        while is_full(self) || self.since.elapsed() > self.period {
            (self.old, self.since) = (take(&mut self.young), Instant::now());
        }
        self.young.insert(key, value);
    }

    /// Forgets a key.
    pub fn remove(&mut self, key: &K) {
        self.young.remove(key);
        self.old.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn under_churn_only_what_is_used_stays() {
        let mut map = RecentMap::new(1_000, PERIOD);
        map.insert(0, "used");
        for key in 1..=500 {
            tokio::time::advance(PERIOD / 9).await;
            map.insert(key, "used once");
            assert_eq!(map.get(&0), Some("used"));
            assert!(map.young.len() + map.old.len() <= 21);
        }
        assert_eq!([map.get(&1), map.get(&492)], [None, Some("used once")]);
    }

    #[tokio::test(start_paused = true)]
    async fn it_never_has_more_than_its_capacity() {
        let mut map = RecentMap::new(10, PERIOD);
        for key in 0..100 {
            map.insert(key, key);
            assert_eq!(map.get(&key), Some(key));
            assert!(map.young.len() + map.old.len() <= 10);
        }
    }
}
