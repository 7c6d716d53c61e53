//! Turns each look at the process's memory into live memory, and into the marks that the node has passed.
//!
//! Invariant: a mark is left only when clearly less is used, or less for seconds, so that the node does not take on and
//! refuse by quick turns.

use std::sync::atomic::{AtomicU64, Ordering};

use super::{LOW, LOW_UNTIL, Memory, SHORT, SHORT_UNTIL, gaps::Gaps, host, limit};

/// Up to this share of resident memory, the gaps of a large deletion can always count in full.
const FULL_GAPS_UNTIL: u64 = 80;
/// That credit fades over at least this share, because resident memory varies on an idle node too.
const GAPS_FADE: u64 = 2;
/// [`LOW`] counts after so many looks in a row. A received snapshot of a full cache passes it for a moment, and must stop no lock.
pub(super) const LOW_LOOKS: u64 = 20;
/// It also ends after so many looks in a row below it: the allocator may not return all that such a snapshot took.
pub(super) const CALM_LOOKS: u64 = 30;
/// A claim fades over about so many looks: far longer than its commit takes.
const CLAIM_LOOKS: u64 = 16;

impl Memory {
    pub(super) fn read_limit(&self) {
        if let Some(limit) = limit(self.configured) {
            let before = self.limit.swap(limit, Ordering::Relaxed);
            if before != 0 && before != limit {
                tracing::info!(limit_mib = limit >> 20, "the memory limit has changed");
            }
        }
    }

    pub(super) fn look(&self, gaps: &mut Gaps) {
        if let Some(used) = host::resident() {
            self.measure(gaps, used, lockstep_allocator::allocated());
        }
    }

    /// A backup or a drain can take a full node above [`FULL_GAPS_UNTIL`], so the node may reuse what was resident at its
    /// peak. Values that do not fit into the gaps make no new peak, so they cannot raise that bound round by round.
    pub(super) fn measure(&self, gaps: &mut Gaps, used: u64, allocated: u64) {
        let bytes = gaps.measure(used, allocated);
        let (least, most) = (self.mark(FULL_GAPS_UNTIL), self.mark(LOW));
        let bound = gaps.resident_at_peak().clamp(least, most);
        let start = gaps.resident_after_deletion().min(bound);
        self.used_after_deletion.store(start, Ordering::Relaxed);
        self.learn(used, bytes);
    }

    /// New values may not fit into the gaps, so gaps count for less as resident memory nears the last mark. After a large
    /// deletion they count in full until resident memory grows, or a node that was near that mark would stay full.
    fn usable_gaps(&self, used: u64, gaps: u64) -> u64 {
        let sure = gaps.min(self.mark(LOW).saturating_sub(used));
        let start = self.used_after_deletion.load(Ordering::Relaxed);
        let end = start.midpoint(self.mark(LOW));
        let end = end.max(start.saturating_add(self.mark(GAPS_FADE)));
        if start == 0 || used >= end {
            return sure;
        }
        let share = (end - used.max(start)) as f64 / (end - start) as f64;
        sure.max((gaps as f64 * share) as u64)
    }

    pub(super) fn learn(&self, used: u64, gaps: u64) {
        let usable = self.usable_gaps(used, gaps);
        let live = used.saturating_sub(usable);
        self.unusable_gaps
            .store(gaps.saturating_sub(usable), Ordering::Relaxed);
        self.used.store(used, Ordering::Relaxed);
        self.live.store(live, Ordering::Relaxed);
        let faded = self.claimed.load(Ordering::Relaxed).div_ceil(CLAIM_LOOKS);
        self.claimed.fetch_sub(faded, Ordering::Relaxed);
        let (order, count_down) = (Ordering::Relaxed, |looks: u64| looks.checked_sub(1));
        let _ = self.eviction_looks.fetch_update(order, order, count_down);
        let is_above = |percent: u64| live > self.mark(percent);
        let in_a_row = |looks: &AtomicU64, goes_on: bool| {
            let count = if goes_on {
                looks.load(Ordering::Relaxed) + 1
            } else {
                0
            };
            looks.store(count, Ordering::Relaxed);
            count
        };
        let (was_short, was_low) = (self.is_short(), self.is_low());
        let is_full = self.baseline() > self.mark(LOW) || self.is_exhausted();
        let low_looks = in_a_row(&self.low_looks, is_full);
        let calm_looks = in_a_row(&self.calm_looks, !is_full);
        let stays_low = was_low && is_above(LOW_UNTIL) && calm_looks < CALM_LOOKS;
        let is_low = low_looks >= LOW_LOOKS || self.is_exhausted() || stays_low;
        let is_short = is_low || is_above(if was_short { SHORT_UNTIL } else { SHORT });
        self.low.store(is_low, Ordering::Relaxed);
        self.short.store(is_short, Ordering::Relaxed);
        if (was_short, was_low) != (is_short, is_low) {
            let (used_mib, limit_mib) = (used >> 20, self.limit() >> 20);
            match self.problem() {
                Some(problem) => tracing::warn!(used_mib, limit_mib, "{problem}"),
                None => tracing::info!(used_mib, limit_mib, "there is memory again"),
            }
        }
    }
}
