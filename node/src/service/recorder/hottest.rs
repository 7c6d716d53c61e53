//! The keys, namespaces, locks, queues, topics and users that a node's clients have used most of late, by a sample.
//!
//! Invariant: a rate covers the present period of 30 s and the one before. Periods end when somebody counts or asks.

use std::{cell::Cell, collections::BTreeMap, time::Duration};

use lockstep_proto::diagnostics::v1::{HotItem, Kind};
use parking_lot::Mutex;

use super::{frequent::Frequent, key_prefix};
use crate::process::clock;

const PERIOD: Duration = Duration::from_secs(30);
/// One in so many operations is counted, where each takes about a microsecond. Counting takes a third of that.
pub const KEY_INTERVAL: u64 = 128;
/// The same for whole requests, which take at least several microseconds.
pub const REQUEST_INTERVAL: u64 = 16;
/// Stands between a namespace and a key. It is in no UTF-8.
const SEPARATOR: u8 = 0xff;

thread_local! {
    /// Of a linear congruential generator. Taking every nth operation would miss or multiply those that come in a rhythm.
    static RANDOM: Cell<u64> = const { Cell::new(0) };
}

/// Samples a request of so many operations, of which one in `interval` is to be counted. Gives what it then counts for.
#[inline]
#[must_use]
pub fn sample(operations: u64, interval: u64) -> Option<u64> {
    let state = RANDOM.get().wrapping_mul(6_364_136_223_846_793_005);
    let state = state.wrapping_add(1_442_695_040_888_963_407);
    RANDOM.set(state);
    // The low bits have short cycles.
    ((state >> 33) % interval < operations).then_some(operations.max(interval))
}

/// The counts of one node.
pub struct Hottest(Mutex<Periods>);

struct Periods {
    /// When the present one began, by the coarse clock.
    began: Duration,
    present: BTreeMap<Kind, Frequent>,
    /// None during the node's first.
    previous: Option<BTreeMap<Kind, Frequent>>,
    /// For the item that is being counted.
    buffer: Vec<u8>,
}

impl Default for Hottest {
    fn default() -> Self {
        Self(Mutex::new(Periods::new(clock::coarse())))
    }
}

impl Hottest {
    /// Counts a [sample] for its user and its name, and for its key if it has one.
    #[cold]
    pub fn count(&self, user: Option<&str>, (kind, name): (Kind, &str), key: &[u8], weight: u64) {
        let mut periods = self.0.lock();
        periods.advance(clock::coarse());
        if let Some(user) = user {
            periods.add(Kind::User, user, &[], weight);
        }
        if kind != Kind::Unspecified {
            periods.add(kind, name, &[], weight);
        }
        if !key.is_empty() {
            periods.add(Kind::Key, name, key_prefix(key), weight);
        }
    }

    /// An item may come twice, with parts of its rate.
    #[must_use]
    pub fn rates(&self) -> Vec<HotItem> {
        self.0.lock().rates(clock::coarse())
    }
}

impl Periods {
    const fn new(now: Duration) -> Self {
        Self {
            began: now,
            present: BTreeMap::new(),
            previous: None,
            buffer: Vec::new(),
        }
    }

    fn advance(&mut self, now: Duration) {
        let age = now.saturating_sub(self.began);
        if age >= 2 * PERIOD {
            *self = Self::new(now);
            self.previous = Some(BTreeMap::new());
        } else if age >= PERIOD {
            self.previous = Some(std::mem::take(&mut self.present));
            self.began += PERIOD;
        }
    }

    fn add(&mut self, kind: Kind, name: &str, key: &[u8], weight: u64) {
        self.buffer.clear();
        for part in [name.as_bytes(), &[SEPARATOR], key] {
            self.buffer.extend_from_slice(part);
        }
        let frequent = self.present.entry(kind).or_default();
        frequent.add(&self.buffer, weight);
    }

    fn rates(&mut self, now: Duration) -> Vec<HotItem> {
        self.advance(now);
        let before = self.previous.as_ref().map_or(Duration::ZERO, |_| PERIOD);
        let covered = before + now.saturating_sub(self.began);
        let seconds = covered.as_secs_f64().max(1.0);
        let mut items = Vec::new();
        for (kind, frequent) in self.previous.iter().flatten().chain(&self.present) {
            items.extend(frequent.counts().filter_map(|(item, count)| {
                let mut parts = item.splitn(2, |byte| *byte == SEPARATOR);
                Some(HotItem {
                    kind: (*kind).into(),
                    name: String::from_utf8_lossy(parts.next()?).into_owned(),
                    key: parts.next()?.to_vec(),
                    per_second: count as f64 / seconds,
                })
            }));
        }
        items
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_estimates_each_of_two_alternating_operations() {
        let mut sums = [0, 0];
        for _ in 0..1_000_000 {
            sums[0] += sample(1, KEY_INTERVAL).unwrap_or(0);
            sums[1] += sample(3, KEY_INTERVAL).unwrap_or(0);
        }
        assert_eq!(sums.map(|sum| (sum + 50_000) / 100_000), [10, 30]);
        assert_eq!(sample(1_000, KEY_INTERVAL), Some(1_000));
    }

    #[test]
    fn a_key_is_forgotten_within_a_minute() {
        let (mut periods, at) = (Periods::new(Duration::ZERO), Duration::from_secs);
        periods.add(Kind::Key, "shop", b"a\xffb", 500);
        let hot = |per_second| HotItem {
            kind: Kind::Key.into(),
            name: "shop".to_owned(),
            key: b"a\xffb".to_vec(),
            per_second,
        };
        assert_eq!(periods.rates(at(10)), [hot(50.0)]);
        assert_eq!(periods.rates(at(50)), [hot(10.0)]);
        assert_eq!(periods.rates(at(60)), []);
    }
}
