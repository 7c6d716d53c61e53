//! What clients of a cache saw, and whether it can be.
//!
//! Keys are used for one cycle of a drill and then replaced, so that each has a history that can be judged.

use std::{
    collections::BTreeMap,
    fmt::{Debug, Write as _},
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    HOT,
    key::{Deed, Key},
    loss::{never_written, seen_before},
};
use crate::{
    history::Moment,
    linear::{Obstacle, Span, linearize},
    progress::ClientProgress,
};

/// Violations that are told in words.
const MAX_TOLD: usize = 20;
/// Operations that are told around a violation.
const CONTEXT: usize = 24;

/// Which key: its place among the hot ones, and in which cycle it was one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyName {
    /// Below [`HOT`]. Odd ones are only counted in.
    pub place: usize,
    /// From 0.
    pub cycle: u32,
}

impl KeyName {
    /// As the cache knows it.
    #[must_use]
    pub fn bytes(self) -> Bytes {
        format!("hot/{}/{}", self.cycle, self.place).into()
    }

    /// True if nothing but additions happens to it.
    #[must_use]
    pub const fn is_counter(self) -> bool {
        self.place % 2 == 1
    }
}

/// See the module.
pub struct Ledger {
    /// Each client's answered operations.
    pub progress: ClientProgress,
    begun: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    cycle: u32,
    seen: BTreeMap<KeyName, Vec<Span<Deed>>>,
    places: [Place; HOT],
    redis_writes: u64,
    allows_out_of_memory: bool,
    /// By cycle: from when on acknowledged writes to its keys, and to earlier ones, may be lost.
    losses: BTreeMap<u32, Moment>,
    /// What clients have seen that no history of a single key shows.
    violations: Vec<String>,
    violation_count: u64,
}

/// What is known of a place among the hot keys.
#[derive(Clone, Copy, Default)]
struct Place {
    writes: u64,
    answered: Moment,
    longest: Duration,
}

/// What came of it.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Operations with an answer.
    pub answered: u64,
    /// Writes without one.
    pub unknown: u64,
    /// Additions that were acknowledged and are not in the sum.
    pub lost: u64,
    /// The same where [`Ledger::allow_loss`] allows it; they are not in `lost`.
    pub lost_in_faults: u64,
    /// Histories that could not be judged.
    pub undecided: u64,
    /// What should not have happened, at most the first few.
    pub violations: Vec<String>,
    /// All of it.
    pub violation_count: u64,
}

impl Ledger {
    pub(super) fn new() -> Self {
        Self {
            progress: ClientProgress::default(),
            begun: Instant::now(),
            state: Mutex::default(),
        }
    }

    /// Now, by the clock of all histories.
    #[must_use]
    pub fn now(&self) -> Moment {
        Moment(0).plus(self.begun.elapsed())
    }

    /// The key that is used at a place.
    #[must_use]
    pub fn key(&self, place: usize) -> KeyName {
        let cycle = self.state.lock().cycle;
        KeyName { place, cycle }
    }

    /// Its name.
    #[must_use]
    pub fn name(&self, place: usize) -> Bytes {
        self.key(place).bytes()
    }

    /// All keys that were used.
    #[must_use]
    pub fn keys(&self) -> Vec<KeyName> {
        self.state.lock().seen.keys().copied().collect()
    }

    /// Other keys are hot from now on.
    pub fn next_cycle(&self) {
        self.state.lock().cycle += 1;
    }

    /// A fault begins in which the write policy may lose acknowledged writes. What was seen so far still has to be
    /// linearizable, and no later answer may show a value that nobody wrote.
    pub fn allow_loss(&self) {
        let now = self.now();
        let state = &mut *self.state.lock();
        state.losses.entry(state.cycle).or_insert(now);
    }

    /// Nodes will run out of memory or disk space, so the Redis port may refuse a write with `OOM`.
    pub fn allow_out_of_memory(&self) {
        self.state.lock().allows_out_of_memory = true;
    }

    pub(super) fn allows_out_of_memory(&self) -> bool {
        self.state.lock().allows_out_of_memory
    }

    /// How many writes were answered at each place.
    #[must_use]
    pub fn writes(&self) -> [u64; HOT] {
        self.state.lock().places.map(|place| place.writes)
    }

    /// From now on, how long each place is without an answer.
    pub fn watch(&self) {
        let now = self.now();
        for place in &mut self.state.lock().places {
            place.answered = now;
            place.longest = Duration::ZERO;
        }
    }

    /// The longest time without an answer at a place since [`Self::watch`].
    #[must_use]
    pub fn longest_silence(&self, place: usize) -> Duration {
        let now = self.now();
        let state = self.state.lock();
        let place = state.places.get(place).copied().unwrap_or_default();
        place.longest.max(now.since(place.answered))
    }

    /// Something was done, and answered or not.
    pub(super) fn record(&self, key: KeyName, span: Span<Deed>) {
        let mut state = self.state.lock();
        if span.ended < Moment::NEVER
            && let Some(place) = state.places.get_mut(key.place)
        {
            place.writes += u64::from(!matches!(span.deed, Deed::Get(_)));
            place.longest = place.longest.max(span.ended.since(place.answered));
            place.answered = place.answered.max(span.ended);
        }
        state.seen.entry(key).or_default().push(span);
    }

    /// As [`Self::record`], through the Redis port.
    pub(super) fn record_redis(&self, key: KeyName, span: Span<Deed>) {
        let is_write = span.ended < Moment::NEVER && !matches!(span.deed, Deed::Get(_));
        self.state.lock().redis_writes += u64::from(is_write);
        self.record(key, span);
    }

    /// How many writes were answered through the Redis port.
    #[must_use]
    pub fn redis_writes(&self) -> u64 {
        self.state.lock().redis_writes
    }

    /// A client saw what cannot be.
    pub(super) fn violate(&self, what: String) {
        let mut state = self.state.lock();
        state.violation_count += 1;
        if state.violations.len() < MAX_TOLD {
            state.violations.push(what);
        }
    }

    /// Judges every key's history. The last that was seen of each has to be a read.
    pub(super) fn judge(&self) -> Summary {
        let state = std::mem::take(&mut *self.state.lock());
        let mut summary = Summary {
            violations: state.violations,
            violation_count: state.violation_count,
            ..Summary::default()
        };
        for (key, mut spans) in state.seen {
            let known = spans.iter().filter(|span| span.ended < Moment::NEVER);
            let known = known.count() as u64;
            summary.answered += known;
            summary.unknown += spans.len() as u64 - known;
            let name = String::from_utf8_lossy(&key.bytes()).into_owned();
            let lost = if key.is_counter() { lost(&spans) } else { 0 };
            if let Some((_, fault)) = state.losses.range(key.cycle..).next() {
                summary.lost_in_faults += lost;
                if let Some(at) = never_written(&spans) {
                    let told = tell(&spans, at);
                    summary.violate(format!(
                        "{name}: no writes lead to the value marked:\n{told}"
                    ));
                }
                spans = seen_before(spans, *fault);
            } else {
                summary.lost += lost;
            }
            match linearize(Key::default(), &spans) {
                Ok(()) => {}
                Err(Obstacle::TooHard) => summary.undecided += 1,
                Err(Obstacle::Impossible {
                    stuck,
                    placed,
                    state,
                }) => summary.violate(format!(
                    "{name}: no order explains what clients saw; {placed} operations fit and leave {state}, \
                     then the one marked does not:\n{}",
                    tell(&spans, stuck)
                )),
            }
        }
        summary
    }
}

impl Summary {
    pub(super) fn violate(&mut self, what: String) {
        self.violation_count += 1;
        if self.violations.len() < MAX_TOLD {
            self.violations.push(what);
        }
    }
}

/// Additions that were acknowledged, and are missing in what was read last.
fn lost(spans: &[Span<Deed>]) -> u64 {
    let acknowledged = spans
        .iter()
        .filter(|span| span.ended < Moment::NEVER && matches!(span.deed, Deed::Add(Some(_))));
    let last = spans.iter().filter_map(|span| match span.deed {
        Deed::Get(seen) => Some((span.begun, seen.unwrap_or(0))),
        Deed::Put(_) | Deed::Swap { .. } | Deed::Add(_) | Deed::Delete(_) => None,
    });
    let sum = last.max().map_or(0, |(_, sum)| sum);
    (acknowledged.count() as u64).saturating_sub(u64::try_from(sum).unwrap_or(0))
}

/// What was done around the time of an operation.
pub(super) fn tell<D: Debug + PartialEq>(spans: &[Span<D>], stuck: usize) -> String {
    let mut text = String::new();
    let Some(center) = spans.get(stuck) else {
        return text;
    };
    let mut near: Vec<_> = spans.iter().collect();
    // By how much later one begins than the other ends: nothing where they overlap.
    near.sort_by_key(|span| {
        let (from, to) = (span.begun.max(center.begun), span.ended.min(center.ended));
        (from.since(to), *span != center)
    });
    near.truncate(CONTEXT);
    near.sort_by_key(|span| span.begun);
    for span in near {
        let mark = if span == center { ">" } else { " " };
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            " {mark} [{} .. {}] {:?}",
            span.begun, span.ended, span.deed
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(ledger: &Ledger, place: usize, at: u64, deed: Deed) {
        let (begun, ended) = (Moment(at), Moment(at + 1));
        let span = Span { begun, ended, deed };
        ledger.record(ledger.key(place), span);
    }

    #[test]
    fn lost_additions_are_counted_and_reported() {
        let ledger = Ledger::new();
        for (at, sum) in [(0, 1), (2, 2), (4, 3)] {
            record(&ledger, 1, at, Deed::Add(Some(sum)));
        }
        record(&ledger, 1, 6, Deed::Get(Some(1)));
        let summary = ledger.judge();
        assert_eq!((summary.lost, summary.violation_count), (2, 1));
        let told = summary.violations.concat();
        assert!(told.contains("hot/0/1") && told.contains("> ["), "{told}");
    }

    #[test]
    fn an_allowed_loss_excuses_nothing_else() {
        let judge = |before: Deed, after: Deed| {
            let ledger = Ledger::new();
            record(&ledger, 1, 0, Deed::Add(Some(1)));
            record(&ledger, 1, 2, Deed::Add(Some(2)));
            record(&ledger, 1, 4, before);
            ledger.state.lock().losses.insert(0, Moment(6));
            record(&ledger, 1, 8, after);
            let summary = ledger.judge();
            (
                summary.lost,
                summary.lost_in_faults,
                summary.violation_count,
            )
        };
        let read = |sum| Deed::Get(Some(sum));
        assert_eq!(judge(read(2), read(1)), (0, 1, 0), "lost in the fault");
        assert_eq!(judge(read(1), read(2)), (0, 0, 1), "stale before it");
        assert_eq!(judge(read(2), read(3)), (0, 0, 1), "added twice");
    }

    #[test]
    fn keys_of_two_cycles_are_two() {
        let ledger = Ledger::new();
        record(&ledger, 0, 0, Deed::Put(7));
        ledger.next_cycle();
        record(&ledger, 0, 2, Deed::Get(None));
        let summary = ledger.judge();
        assert_eq!((summary.answered, summary.violation_count), (2, 0));
    }

    #[test]
    fn the_longest_silence_is_that_between_answers() {
        let ledger = Ledger::new();
        ledger.watch();
        let from = ledger.now().0;
        record(&ledger, 0, from, Deed::Get(None));
        record(&ledger, 0, from + 5_000_000_000, Deed::Get(None));
        assert!(ledger.longest_silence(0) >= Duration::from_secs(5));
        assert!(ledger.longest_silence(1) < Duration::from_secs(5));
    }
}
