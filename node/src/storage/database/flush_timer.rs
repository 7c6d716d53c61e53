//! When a quiet node flushes its memtables, although they are not full.
//!
//! Purging the log frees nothing in a memtable. With few writes one takes hours to fill, and the node would seem to leak
//! memory for that long.
//!
//! Invariant: an idle node is never flushed for this.

use std::time::{Duration, Instant};

/// Not more often, because every fourth flush makes RocksDB compact its first level.
const PERIOD: Duration = Duration::from_secs(120);
/// Less is not worth a table file.
const MIN_BYTES: u64 = 256 << 10;

/// See the module.
#[derive(Debug)]
pub(in crate::storage) struct FlushTimer {
    /// When it was last due.
    since: Instant,
    /// The bytes that the node had written by then.
    written: u64,
}

impl FlushTimer {
    pub(in crate::storage) const fn new(now: Instant) -> Self {
        Self {
            since: now,
            written: 0,
        }
    }

    /// True, once, if it is time to flush a node that has `written` so many bytes since its start.
    pub(in crate::storage) fn take_due(&mut self, now: Instant, written: u64) -> bool {
        let is_due = now >= self.since + PERIOD && written >= self.written + MIN_BYTES;
        if is_due {
            (self.since, self.written) = (now, written);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often a node is flushed in an hour.
    fn flushes(bytes_per_second: u64) -> usize {
        let began = Instant::now();
        let mut timer = FlushTimer::new(began);
        let due = (1..=3_600).filter(|second| {
            let now = began + Duration::from_secs(*second);
            timer.take_due(now, second * bytes_per_second)
        });
        due.count()
    }

    #[test]
    fn a_trickle_is_flushed_within_minutes_and_an_idle_node_never() {
        assert_eq!([0, 1 << 10, 3 << 10, 1 << 20].map(flushes), [0, 14, 30, 30]);
    }
}
