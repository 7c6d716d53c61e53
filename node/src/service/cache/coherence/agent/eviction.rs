//! Giving up lines when they take too much, when the node needs their memory, and when they are of no use any more.
//!
//! Invariant: lines that can go never keep a call out. A segment makes room for its own lines; where that is not
//! enough, as after a large value, the others follow.

use std::sync::{Arc, atomic::Ordering};

use lockstep_model::cache::{
    id::CacheKey,
    line::{Access, LineEffect, LineEvent, Mesi},
};

use super::{Agent, MAX_WAITING_BYTES, SEGMENTS};
use crate::{
    process::memory::Memory,
    service::cache::coherence::{
        lines::{Segment, Slot},
        now,
    },
};

/// Bytes beyond the capacity from which all segments make room: more than small lines ever leave over.
const SLACK_BYTES: usize = 4 << 20;
/// Segments in a row that may give nothing before a sweep ends: one round takes marks off, the next takes lines.
const FRUITLESS: usize = 2 * SEGMENTS;
/// Most lines that go at one look because the capacity shrinks: calls wait for a sweep, and homes hear of each.
const MAX_SHRUNK: usize = 8_192;
/// Calls that wait may take this part of the node's memory. Each is copied several times on its way to the disk.
const WAITING_PART: u64 = 32;
/// An outdated copy from this size is dropped at once. A smaller one stays, because its slot is likely used again.
const LARGE_BYTES: usize = 1 << 10;

impl Agent {
    /// Fits the lines into so many bytes, and drops those of deleted namespaces. Returns how many they take.
    pub fn fit(self: &Arc<Self>, memory: &Memory, room: u64) -> u64 {
        let mut lines = 0;
        for segment in &self.segments {
            let (count, is_purging) = {
                let segment = segment.read();
                (segment.count(), segment.is_purging())
            };
            lines += count;
            if is_purging {
                let mut segment = segment.write();
                let purged = segment.purge(&self.room, &self.hasher);
                self.give_back(&mut segment, purged);
            }
        }
        let bytes = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let max_waiting = bytes(memory.thresholds().total / WAITING_PART).min(MAX_WAITING_BYTES);
        self.max_waiting.store(max_waiting, Ordering::Relaxed);
        self.unread.fit(memory);
        let used = self.room.used();
        let least = used.saturating_sub((used / lines.max(1)).saturating_mul(MAX_SHRUNK));
        self.room.resize(bytes(room).max(least));
        self.sweep_to(self.room.capacity());
        self.room.used() as u64
    }

    /// Bytes that lines may take now.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.room.capacity()
    }

    /// Drops a large copy that was recalled because its key is written, evicted or expired.
    pub(super) fn drop_outdated(&self, segment: &mut Segment, hash: u64, key: &CacheKey) {
        let slot = segment.get(hash, key.namespace(), key.name());
        if let Some(slot) =
            slot.filter(|slot| slot.as_open().is_none() && slot.bytes() >= LARGE_BYTES)
            && let Some(lease) = self.leases.get(&slot.shard)
            && slot.mesi(now(), &lease.read().link) == Mesi::Invalid
        {
            segment.discard(hash, key, &self.room, &self.hasher);
        }
    }

    /// Makes room in all segments, if much is missing. The caller holds no segment's lock.
    ///
    /// What the last sweep could not take does not count, or every call would look at the same busy lines again.
    pub(super) fn sweep(self: &Arc<Self>) {
        let (capacity, left) = (self.room.capacity(), self.swept_to.load(Ordering::Relaxed));
        if self.room.used() > capacity.max(left).saturating_add(SLACK_BYTES) {
            self.sweep_to(capacity.saturating_add(SLACK_BYTES));
        }
    }

    pub(super) fn sweep_to(self: &Arc<Self>, most: usize) {
        let mut fruitless = 0;
        while self.room.used() > most && fruitless < FRUITLESS {
            let at = self.hand.fetch_add(1, Ordering::Relaxed) % SEGMENTS;
            let gone = self
                .segments
                .get(at)
                .map_or(0, |segment| self.make_room(&mut segment.write()));
            fruitless = if gone == 0 { fruitless + 1 } else { 0 };
        }
        let left = if fruitless < FRUITLESS {
            0
        } else {
            self.room.used()
        };
        self.swept_to.store(left, Ordering::Relaxed);
    }

    /// Gives up lines that nobody has read lately, if all take too much. Gives their number.
    pub(super) fn make_room(self: &Arc<Self>, segment: &mut Segment) -> usize {
        if !self.room.is_short() {
            return 0;
        }
        let evicted = segment.make_room(&self.room, &self.hasher);
        let count = evicted.0.len();
        self.counts
            .evictions
            .fetch_add(count as u64, Ordering::Relaxed);
        self.give_back(segment, evicted);
        count
    }

    /// Tells the homes of lines that were taken out, and recalls the copies of those that are lent.
    fn give_back(
        self: &Arc<Self>,
        segment: &mut Segment,
        (mut gone, lent): (Vec<Slot>, Vec<CacheKey>),
    ) {
        for key in lent {
            self.step(segment, self.hash_of(&key), &key, None, LineEvent::Evict);
        }
        for slot in gone.iter_mut().filter_map(Slot::open) {
            let Some(lease) = self.leases.get(&slot.shard) else {
                continue;
            };
            let present = lease.read();
            let mut requests = lease.next_request();
            let mut access = Access {
                now: now(),
                link: &present.link,
                acknowledge: slot.policy.acknowledge(),
                requests: &mut requests,
                allowance: None,
            };
            for effect in slot.line.step(&mut access, LineEvent::Evict) {
                if let LineEffect::Send(message) = effect {
                    present.send(slot.shard, &slot.key, message);
                }
            }
        }
    }
}
