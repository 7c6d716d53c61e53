//! How much of the node's memory the cache's lines may take: what everything else leaves of half of it. Inline
//! values give way before they do.
//!
//! Invariant: memory that lines have given up is not demanded of them again while the allocator still holds it.

use std::collections::VecDeque;

use super::TARGET;

/// Lines shrink above this share of the memory, in percent. The gap to [`TARGET`] is for memory that is free, but
/// shares its pages with what is not: giving up more lines would not return it.
const SHRINK: u64 = 54;
/// Lines may always take this share, in percent: without any, every read would go to a home.
const FLOOR: u64 = 1;
/// For how many looks freed memory may stay resident: the allocator returns it after a second.
const RESIDENT_LOOKS: usize = 25;
/// Most that inline values take, in percent.
const INLINE: u64 = 20;
/// The same in bytes, where the node knows no limit.
const INLINE_WITHOUT_LIMIT: u64 = 256 << 20;
/// They are added while all but the lines stays below this share, in percent.
const INLINE_UNTIL: u64 = 40;
/// Above this one they are evicted, in percent. That is early, because their pages come free only towards the end.
const INLINE_EVICTION: u64 = 45;

/// See the module.
#[derive(Debug, Default)]
pub struct Share {
    /// Bytes of the lines at the last looks.
    recent: VecDeque<u64>,
    capacity: u64,
}

impl Share {
    /// Bytes that lines may take, where they take `lines` now and the process uses `used` of `limit`.
    pub fn capacity(&mut self, limit: u64, used: u64, lines: u64) -> u64 {
        self.recent.truncate(RESIDENT_LOOKS - 1);
        self.recent.push_front(lines);
        let peak = self.recent.iter().copied().max().unwrap_or(lines);
        let beside =
            |mark: u64, lines: u64| (limit / 100 * mark).saturating_sub(used.saturating_sub(lines));
        self.capacity = self
            .capacity
            .clamp(beside(TARGET, lines), beside(SHRINK, peak));
        self.capacity.max(limit / 100 * FLOOR)
    }

    /// True while inline values are to be evicted. What else can stay on disk then stays there.
    #[must_use]
    pub fn is_tight(&self, limit: u64, used: u64) -> bool {
        self.inline_room(limit, used, 0).is_none()
    }

    /// By how many bytes inline values may grow, where they take `inline` now. None: they are to be evicted.
    #[must_use]
    pub fn inline_room(&self, limit: u64, used: u64, inline: u64) -> Option<u64> {
        if limit == 0 {
            return Some(INLINE_WITHOUT_LIMIT.saturating_sub(inline));
        }
        let used = used.saturating_sub(self.recent.iter().copied().max().unwrap_or(0));
        let below = |mark: u64, bytes: u64| (limit / 100 * mark).saturating_sub(bytes);
        let room = below(INLINE, inline).min(below(INLINE_UNTIL, used));
        (below(INLINE_EVICTION, used) > 0).then_some(room)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inline_values_keep_to_their_share_and_give_way_to_all_but_lines() {
        let mut share = Share::default();
        share.capacity(1_000, 400, 300);
        let at = |used, inline| share.inline_room(1_000, used, inline);
        assert_eq!([at(400, 0), at(550, 150)], [Some(200), Some(50)]);
        assert_eq!(
            [at(690, 9), at(720, 9), at(760, 9)],
            [Some(10), Some(0), None]
        );
    }

    #[test]
    fn lines_give_up_what_is_needed_once_and_get_it_back() {
        let mut share = Share::default();
        let mut at = |used, lines| share.capacity(1_000, used, lines);
        assert_eq!([at(100, 0), at(500, 400)], [400, 400]);
        // Something else takes 140 more. The lines shrink, which the system sees only later.
        assert_eq!([at(640, 400), at(640, 300), at(540, 300)], [300; 3]);
        assert_eq!([at(400, 300), at(1_000, 400)], [400, 10]);
    }
}
