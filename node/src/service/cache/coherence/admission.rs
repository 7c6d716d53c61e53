//! Decides which reads and writes are worth a line.
//!
//! A line costs a grant, memory on two nodes, and a recall for the key's next writer. A node with few misses and writes can
//! afford that for all. Otherwise a key gets its line once reading the same version at its home has cost about as much.
//!
//! Invariant: it decides only how fast a call is, so lost updates and hash collisions do no harm.

use std::sync::{
    OnceLock,
    atomic::{AtomicU16, Ordering::Relaxed},
};

use lockstep_model::cache::id::{BootTime, NamespaceId, Version};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Misses and writes a second up to which each takes its line: a few percent of a core.
const MAX_QUIET_MISSES: u32 = 256;
/// Hot keys a second that get a line. Nobody waits for these grants, so nothing else keeps them from piling up.
const MAX_PROMOTIONS: u32 = 4_096;
/// Keys whose reads are counted, in half a mebibyte.
const COUNTERS: usize = 1 << 18;
/// What a line costs, in reads of a large batch. A counter has a tag above this.
const LINE_COST: u16 = 32;
/// The same for a round trip, which the keys of a batch share.
const ROUND_TRIP_COST: usize = 16;

/// A node's admission policy for lines.
#[derive(Default)]
pub struct Admission {
    misses: Mutex<Rate>,
    promotions: Mutex<Rate>,
    counters: OnceLock<Box<[AtomicU16]>>,
}

/// Counts the events of this second and the one before.
#[derive(Default)]
struct Rate {
    second: u64,
    current: u32,
    previous: u32,
}

impl Rate {
    fn count(&mut self, now: BootTime, events: u32) -> u32 {
        let second = now.0 / 1_000;
        if second > self.second {
            let last = std::mem::take(&mut self.current);
            self.previous = if second == self.second + 1 { last } else { 0 };
            self.second = second;
        }
        self.current = self.current.saturating_add(events);
        self.current
    }
}

impl Admission {
    /// Counts so many misses or writes. True if those are so rare that they take their lines.
    pub fn admits(&self, now: BootTime, calls: u32) -> bool {
        let mut misses = self.misses.lock();
        misses.count(now, calls).max(misses.previous) <= MAX_QUIET_MISSES
    }

    /// Counts a read at another node, in a round trip of `batch` keys. True if the key is to get its line.
    pub fn admits_hot(
        &self,
        now: BootTime,
        (namespace, name): (NamespaceId, &[u8]),
        version: Version,
        batch: usize,
    ) -> bool {
        let zeros = || (0..COUNTERS).map(|_| AtomicU16::new(0)).collect();
        let hash = xxh3_64_with_seed(name, namespace.0);
        let Some(counter) = self
            .counters
            .get_or_init(zeros)
            .get(hash as usize % COUNTERS)
        else {
            return false;
        };
        let write = version.grant.0.rotate_left(32) ^ version.sequence;
        let tag = xxh3_64_with_seed(&write.to_le_bytes(), hash) as u16 / LINE_COST * LINE_COST;
        let cost = (ROUND_TRIP_COST / batch.max(1)).max(1) as u16;
        let before = counter.load(Relaxed);
        let spent = before % LINE_COST;
        let (after, is_hot) = match before - spent == tag {
            true if spent + cost >= LINE_COST => (tag, true),
            true => (before + cost, false),
            // Of two keys that share a counter, the hotter one keeps it.
            false if spent > cost => (before - cost, false),
            false => (tag + cost, false),
        };
        counter.store(after, Relaxed);
        is_hot && self.promotions.lock().count(now, 1) <= MAX_PROMOTIONS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misses_take_lines_only_while_they_are_rare() {
        let admission = Admission::default();
        let seconds = [(1, 200), (2, 900), (3, 900), (4, 10), (5, 900), (7, 10)];
        let admitted = seconds.map(|(second, misses)| {
            let now = BootTime(second * 1_000);
            (0..misses).filter(|_| admission.admits(now, 1)).count()
        });
        assert_eq!(admitted, [200, 256, 0, 0, 256, 10]);
    }

    #[test]
    fn a_key_is_hot_once_the_reads_of_one_version_have_cost_a_line() {
        let reads_until_hot = |batch, reads_per_write: u64| {
            let admission = Admission::default();
            (1..200_u64).find(|read| {
                let version = Version {
                    sequence: read / reads_per_write,
                    ..Version::NONE
                };
                admission.admits_hot(BootTime(0), (NamespaceId(1), &b"key"[..]), version, batch)
            })
        };
        assert_eq!(reads_until_hot(1, 1_000), Some(2));
        assert_eq!(reads_until_hot(500, 1_000), Some(32));
        assert_eq!(reads_until_hot(500, 20), None);
    }
}
