//! The copies of a near cache, and the lease that they are read under. Time is an argument.
//!
//! Invariants: a copy is shown only while the lease lasts; the copies take no more than the capacity.
//!
//! Many tasks read, and one [`Keeper`] writes. It makes room as a clock does, so a read only sets a mark.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{BuildHasher as _, RandomState},
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
};

use bytes::Bytes;
use hashbrown::HashTable;
use lockstep_model::cache::lender::{MAX_KEYS_AT_ONCE, MAX_LENT_BYTES};
use lockstep_proto::cache::v1::{LentCopy, Loan, borrow_event::Event};
use parking_lot::{Mutex, RwLock};

use crate::cache::entry::{CacheEntry, from_wire};

/// Parts that are locked apart, so that readers on different cores seldom meet.
const SEGMENTS: usize = 64;
/// Bytes that a copy takes beside its key and value, about.
const COPY_BYTES: usize = 320;
/// Copies that are spared while room is made for one: readers may mark them as fast as the hand moves.
const MAX_SPARED: usize = 64;
/// Most keys of a segment that wait to be reported as read. Another is reported after its next read.
const MAX_READ: usize = 128;

/// What a near cache did, and has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NearCacheStats {
    /// Reads that it answered so far.
    pub hits: u64,
    /// Reads that went to a node so far.
    pub misses: u64,
    /// Keys that it has.
    pub keys: usize,
    /// Memory that they take, about.
    pub bytes: usize,
}

/// See the module.
pub(super) struct Copies {
    segments: Box<[Segment]>,
    hasher: RandomState,
    /// When the lease ends, in milliseconds.
    until: AtomicU64,
    /// True while the node wants to hear of reads, because the namespace evicts.
    wants_reads: AtomicBool,
    bytes: AtomicUsize,
    capacity: usize,
}

/// Aligned, so that two never share a line of the processor's cache.
#[derive(Default)]
#[repr(align(128))]
struct Segment {
    table: RwLock<HashTable<Held>>,
    /// Keys that were read since the last report.
    read: Mutex<Vec<Bytes>>,
    hits: AtomicU64,
    misses: AtomicU64,
}

struct Held {
    loan: Loan,
    entry: Option<CacheEntry>,
    /// Its place in the clock.
    place: u64,
    /// Read since the hand passed last.
    used: AtomicBool,
    /// True while its key waits to be reported as read.
    is_in_report: AtomicBool,
}

fn cost(key: &[u8], entry: Option<&CacheEntry>) -> usize {
    COPY_BYTES + key.len() + entry.map_or(0, |entry| entry.value.len())
}

impl Copies {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            segments: (0..SEGMENTS).map(|_| Segment::default()).collect(),
            hasher: RandomState::new(),
            until: AtomicU64::new(0),
            wants_reads: AtomicBool::new(false),
            bytes: AtomicUsize::new(0),
            capacity,
        }
    }

    fn locate(&self, key: &[u8]) -> (u64, &Segment) {
        let hash = self.hasher.hash_one(key);
        // The table uses the other bits.
        #[expect(clippy::indexing_slicing, reason = "there are SEGMENTS of them")]
        (hash, &self.segments[(hash >> 48) as usize % SEGMENTS])
    }

    /// What a key holds. It may be shown to whoever asked before `now` was read.
    pub(super) fn hit(&self, now: u64, key: &[u8]) -> Option<Option<CacheEntry>> {
        let (hash, segment) = self.locate(key);
        // The lease first: whoever sees a renewal also sees the recalls before it.
        if now < self.until.load(Ordering::Acquire)
            && let Some(held) = segment.table.read().find(hash, |held| held.loan.key == key)
        {
            if !held.used.load(Ordering::Relaxed) {
                held.used.store(true, Ordering::Relaxed);
            }
            if self.wants_reads.load(Ordering::Relaxed)
                && !held.is_in_report.load(Ordering::Relaxed)
            {
                let mut read = segment.read.lock();
                if read.len() < MAX_READ && !held.is_in_report.swap(true, Ordering::Relaxed) {
                    read.push(held.loan.key.clone());
                }
            }
            segment.hits.fetch_add(1, Ordering::Relaxed);
            return Some(held.entry.clone());
        }
        segment.misses.fetch_add(1, Ordering::Relaxed);
        None
    }

    /// True if this is small enough to be lent, and to be kept.
    pub(super) fn would_keep(&self, key: &[u8], entry: Option<&CacheEntry>) -> bool {
        cost(key, entry) <= self.capacity && entry.is_none_or(|it| it.value.len() <= MAX_LENT_BYTES)
    }

    pub(super) fn stats(&self) -> NearCacheStats {
        let mut stats = NearCacheStats::default();
        for segment in &self.segments {
            stats.hits += segment.hits.load(Ordering::Relaxed);
            stats.misses += segment.misses.load(Ordering::Relaxed);
            stats.keys += segment.table.read().len();
        }
        stats.bytes = self.bytes.load(Ordering::Relaxed);
        stats
    }
}

/// Applies the events of one stream. Dropping it drops the lease and all copies.
pub(super) struct Keeper<'a> {
    copies: &'a Copies,
    /// The keys, in the order in which the hand passes them.
    clock: BTreeMap<u64, Bytes>,
    /// What the node is yet to get back: at most twice what it has lent.
    returns: VecDeque<Loan>,
    /// Keys that the node is yet to hear were read.
    read: Vec<Bytes>,
}

impl Drop for Keeper<'_> {
    fn drop(&mut self) {
        self.copies.until.store(0, Ordering::Release);
        for segment in &self.copies.segments {
            *segment.table.write() = HashTable::new();
        }
        self.copies.bytes.store(0, Ordering::Relaxed);
    }
}

impl<'a> Keeper<'a> {
    pub(super) const fn new(copies: &'a Copies) -> Self {
        Self {
            copies,
            clock: BTreeMap::new(),
            returns: VecDeque::new(),
            read: Vec::new(),
        }
    }

    pub(super) fn apply(&mut self, event: Event) {
        match event {
            Event::Lent(copy) => self.keep(copy),
            Event::Recalled(loan) => {
                self.remove(&loan.key);
                self.returns.push_back(loan);
            }
            Event::LeasedUntilMs(until) => self.copies.until.store(until, Ordering::Release),
        }
    }

    /// True if there are returns or reads to send.
    pub(super) fn has_news(&self) -> bool {
        !self.returns.is_empty() || !self.read.is_empty()
    }

    pub(super) fn want_reads(&self, is_wanted: bool) {
        // Written only where that changes something: every hit reads it.
        if self.copies.wants_reads.load(Ordering::Relaxed) != is_wanted {
            self.copies.wants_reads.store(is_wanted, Ordering::Relaxed);
        }
    }

    /// Collects the keys that were read, unless the last ones are still unsent.
    pub(super) fn collect_reads(&mut self) {
        if !self.read.is_empty() {
            return;
        }
        for segment in &self.copies.segments {
            self.read.append(&mut segment.read.lock());
        }
        for key in &self.read {
            let (hash, segment) = self.copies.locate(key);
            if let Some(held) = segment.table.read().find(hash, |held| held.loan.key == key) {
                held.is_in_report.store(false, Ordering::Relaxed);
            }
        }
    }

    /// As many as fit into a message.
    pub(super) fn take_reads(&mut self) -> Vec<Bytes> {
        self.read
            .split_off(self.read.len().saturating_sub(MAX_KEYS_AT_ONCE))
    }

    /// As many as fit into a message.
    pub(super) fn take_returns(&mut self) -> Vec<Loan> {
        let count = self.returns.len().min(MAX_KEYS_AT_ONCE);
        self.returns.drain(..count).collect()
    }

    fn keep(&mut self, copy: LentCopy) {
        // Copied, because a slice would keep the connection's whole buffer alive.
        let mut loan = copy.loan.unwrap_or_default();
        loan.key = Bytes::copy_from_slice(&loan.key);
        let entry = copy.value.map(|value| CacheEntry {
            value: Bytes::copy_from_slice(&value),
            version: from_wire(copy.version),
        });
        self.remove(&loan.key);
        let Some(most) = self
            .copies
            .capacity
            .checked_sub(cost(&loan.key, entry.as_ref()))
        else {
            return self.returns.push_back(loan);
        };
        self.shrink_to(most);
        self.insert(loan, entry);
    }

    fn shrink_to(&mut self, most: usize) {
        let mut spared = 0;
        while self.copies.bytes.load(Ordering::Relaxed) > most
            && let Some((_, key)) = self.clock.pop_first()
            && let Some(held) = self.remove(&key)
        {
            if held.used.into_inner() && spared < MAX_SPARED {
                spared += 1;
                self.insert(held.loan, held.entry);
            } else {
                self.returns.push_back(held.loan);
            }
        }
    }

    fn insert(&mut self, loan: Loan, entry: Option<CacheEntry>) {
        let place = self.clock.last_key_value().map_or(0, |(last, _)| last + 1);
        self.clock.insert(place, loan.key.clone());
        let bytes = cost(&loan.key, entry.as_ref());
        self.copies.bytes.fetch_add(bytes, Ordering::Relaxed);
        let (hash, segment) = self.copies.locate(&loan.key);
        let held = Held {
            loan,
            entry,
            place,
            used: AtomicBool::new(false),
            is_in_report: AtomicBool::new(false),
        };
        let rehash = |held: &Held| self.copies.locate(&held.loan.key).0;
        segment.table.write().insert_unique(hash, held, rehash);
    }

    fn remove(&mut self, key: &[u8]) -> Option<Held> {
        let (hash, segment) = self.copies.locate(key);
        let mut table = segment.table.write();
        let found = table.find_entry(hash, |held| held.loan.key == key);
        let (held, _) = found.ok()?.remove();
        self.clock.remove(&held.place);
        let bytes = cost(key, held.entry.as_ref());
        self.copies.bytes.fetch_sub(bytes, Ordering::Relaxed);
        Some(held)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loan(key: u8) -> Loan {
        Loan {
            key: vec![key].into(),
            number: key.into(),
        }
    }

    fn lent(key: u8) -> Event {
        Event::Lent(LentCopy {
            loan: Some(loan(key)),
            ..LentCopy::default()
        })
    }

    #[test]
    fn a_copy_ends_with_its_lease_its_recall_or_its_stream() {
        let copies = Copies::new(1 << 20);
        let hits = |now| [1, 2].map(|key| copies.hit(now, &[key]).is_some());
        let mut keeper = Keeper::new(&copies);
        for event in [lent(1), lent(2), Event::LeasedUntilMs(10)] {
            keeper.apply(event);
        }
        assert_eq!([hits(9), hits(10)], [[true; 2], [false; 2]]);
        keeper.apply(Event::Recalled(loan(1)));
        keeper.apply(Event::LeasedUntilMs(20));
        assert_eq!(hits(19), [false, true]);
        assert_eq!(keeper.take_returns(), [loan(1)]);
        drop(keeper);
        let mut keeper = Keeper::new(&copies);
        keeper.apply(lent(1));
        assert_eq!(hits(19), [false; 2]);
        keeper.apply(Event::LeasedUntilMs(30));
        assert_eq!(hits(19), [true, false]);
    }

    #[test]
    fn copies_that_nobody_reads_make_room_and_are_returned() {
        let capacity = 3 * (COPY_BYTES + 1);
        let copies = Copies::new(capacity);
        let mut keeper = Keeper::new(&copies);
        keeper.apply(Event::LeasedUntilMs(1));
        for key in 0..6 {
            keeper.apply(lent(key));
            assert!(copies.hit(0, &[0]).is_some());
        }
        assert_eq!(keeper.take_returns(), [1, 2, 3].map(loan));
        assert_eq!((copies.stats().keys, copies.stats().bytes), (3, capacity));
    }
}
