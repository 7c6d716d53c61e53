//! Giving up lines when they take too much.
//!
//! Invariant: lines that can go never keep a call out. A segment makes room for its own lines; where that is not
//! enough, as after a large value, the others follow.

use std::sync::{Arc, atomic::Ordering};

use lockstep_model::cache::line::{Access, LineEffect, LineEvent};

use super::{Agent, SEGMENTS};
use crate::coherence::{
    counts::Counts,
    lines::{Segment, Slot},
    now,
};

/// Bytes beyond the capacity from which all segments make room: more than small lines ever leave over.
const SLACK_BYTES: usize = 4 << 20;
/// Segments in a row that may give nothing before a sweep ends: one round takes marks off, the next takes lines.
const FRUITLESS: usize = 2 * SEGMENTS;

impl Agent {
    /// Makes room in all segments, if much is missing. The caller holds no segment's lock.
    pub(super) fn sweep(self: &Arc<Self>) {
        let most = self.room.capacity().saturating_add(SLACK_BYTES);
        let mut fruitless = 0;
        while self.room.used() > most && fruitless < FRUITLESS {
            let at = self.hand.fetch_add(1, Ordering::Relaxed) % SEGMENTS;
            let gone = self
                .segments
                .get(at)
                .map_or(0, |segment| self.make_room(&mut segment.write()));
            fruitless = if gone == 0 { fruitless + 1 } else { 0 };
        }
    }

    /// Gives up lines that nobody has read lately, if all take too much. Gives their number.
    pub(super) fn make_room(self: &Arc<Self>, segment: &mut Segment) -> usize {
        if !self.room.is_short() {
            return 0;
        }
        let (mut gone, lent) = segment.make_room(&self.room, &self.hasher);
        for key in lent {
            self.step(segment, self.hash_of(&key), &key, None, LineEvent::Evict);
        }
        for slot in gone.iter_mut().filter_map(Slot::open) {
            let Some(lease) = self.leases.get(&slot.shard) else {
                continue;
            };
            Counts::count(&self.counts.evictions);
            let present = lease.read();
            let mut requests = lease.next_request();
            let mut access = Access {
                now: now(),
                link: &present.link,
                acknowledge: slot.policy.acknowledge(),
                requests: &mut requests,
            };
            for effect in slot.line.step(&mut access, LineEvent::Evict) {
                if let LineEffect::Send(message) = effect {
                    present.send(slot.shard, &slot.key, message);
                }
            }
        }
        gone.len()
    }
}
