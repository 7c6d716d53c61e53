//! How much memory the node uses, and who gives way when it runs out.
//!
//! Sessions, locks, their holders and the answers that are kept for repetitions all live in memory. A bound for
//! each would be too low for some cluster, or too high together; so they have one in common. It is the
//! memory of the process, because that is what the system ends processes by, and on all nodes at once: each has
//! the same state.
//!
//! The cache gives way first, in two steps: its lines shrink ([`Share`]), then it refuses writes. Only well above that
//! does the node take on nothing that grows.
//!
//! Invariant: a mark is left only when clearly less is used, or less for seconds, so that the node does not take on and
//! refuse by quick turns.

mod buffers;
mod share;

use std::{
    fs,
    hint::black_box,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

pub use self::buffers::{BufferCharge, Buffers, BuffersFull, ConsumerSlot};
pub use self::share::Share;

/// How often it is looked at: little is taken on in that time beside what is left above the mark.
const LOOK: Duration = Duration::from_millis(100);
/// Above this share of what there is, nothing is taken on that grows, in percent. The rest is for snapshots,
/// which are received in memory, and for what is under way.
const HIGH: u64 = 75;
/// For so many looks in a row. A received snapshot of a full cache passes the mark for a moment, and must stop no lock.
const HIGH_LOOKS: u64 = 20;
/// Above this share nothing is taken on from the first look, in percent.
const CRITICAL: u64 = 85;
/// Above this share a follower takes no more log entries, in percent: leaders with more memory would write on.
const EXHAUSTED: u64 = 90;
/// Below this share it is taken on again, in percent: well above what the cache may keep.
const AMPLE: u64 = 70;
/// It is also taken on again after so many looks in a row below [`HIGH`]. A received snapshot passes the marks for a moment,
/// and the allocator may not return all that it took.
const CALM_LOOKS: u64 = 30;
/// The cache's lines grow only up to this share, and log entries are not kept in memory above it, in percent.
const TARGET: u64 = 50;
/// Every so many looks, log entries that were there the last time leave memory. They would hold on to pages that are
/// otherwise free, long after the last write.
const AGING_LOOKS: u64 = 50;
/// Above this share a namespace that evicts grows no further, in percent: far enough below [`SHORT`] to stop in time.
const EVICTING: u64 = 59;
/// Above this share the cache refuses writes, in percent. Its keys never take the rest from locks and queues.
const SHORT: u64 = 62;
/// Below this share it takes them again, in percent.
const SHORT_UNTIL: u64 = 58;
/// A claim fades over about so many looks: far longer than its commit takes.
const CLAIM_LOOKS: u64 = 16;
/// Allocations at each look, and their size: see [`return_unused_pages`].
const NUDGES: usize = 1_000;
const NUDGE_BYTES: usize = 2 << 10;
/// With so many shards, huge pages waste 64 MiB.
const MAX_SHARDS_ON_HUGE_PAGES: usize = 32;
/// With less memory, huge pages waste over a twentieth of it.
const MIN_BYTES_ON_HUGE_PAGES: u64 = 1 << 30;
/// A node that has grown beyond this gets no more huge pages. The kernel would keep filling the holes that the allocator
/// makes in them, so memory would never come back after a peak.
const MAX_BYTES_IN_HUGE_PAGES: u64 = 128 << 20;

/// See the module.
#[derive(Debug)]
pub struct Memory {
    /// What the process may use, in bytes; none where nothing says so.
    limit: Option<u64>,
    used: AtomicU64,
    /// Bytes of recent [`Self::claim`]s, which `used` may not show yet.
    claimed: AtomicU64,
    /// For how many looks in a row it was above [`HIGH`].
    high_looks: AtomicU64,
    /// For how many it was not.
    calm_looks: AtomicU64,
    low: AtomicBool,
    short: AtomicBool,
    tight: AtomicBool,
    buffers: buffers::Pool,
}

impl Memory {
    /// Of a process that may use so many bytes; none: what its container or machine has.
    #[must_use]
    pub fn new(configured: Option<u64>) -> Self {
        let memory = Self {
            limit: limit(configured),
            used: AtomicU64::new(0),
            claimed: AtomicU64::new(0),
            high_looks: AtomicU64::new(0),
            calm_looks: AtomicU64::new(0),
            low: AtomicBool::new(false),
            short: AtomicBool::new(false),
            tight: AtomicBool::new(false),
            buffers: buffers::Pool::default(),
        };
        memory.look();
        memory
    }

    /// The pool for clients' buffers.
    #[must_use]
    pub fn buffers(self: &Arc<Self>) -> Buffers {
        Buffers(Arc::clone(self))
    }

    /// True while nothing is taken on that needs more.
    #[must_use]
    pub fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// True while the cache takes on nothing that needs more. Always so while [`Self::is_low`].
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.short.load(Ordering::Relaxed)
    }

    /// True while what can stay on disk is to stay there.
    #[must_use]
    pub fn is_tight(&self) -> bool {
        self.tight.load(Ordering::Relaxed)
    }

    /// True while a namespace that evicts is to evict as much as it stores.
    #[must_use]
    pub fn demands_eviction(&self) -> bool {
        self.is_above(EVICTING)
    }

    /// True while the process is about to be killed for its memory.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.is_above(EXHAUSTED)
    }

    fn is_above(&self, percent: u64) -> bool {
        self.limit
            .is_some_and(|limit| self.used() > limit / 100 * percent)
    }

    /// Bytes that were used at the last look.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// What the process may use, in bytes; 0 where nothing says so.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.limit.unwrap_or(0)
    }

    /// Above so many bytes the cache refuses writes; 0 without a limit.
    #[must_use]
    pub fn watermark(&self) -> u64 {
        self.limit() / 100 * SHORT
    }

    /// Announces an allocation that comes too fast for the next look. False if it would pass the [`Self::watermark`].
    #[must_use]
    pub fn claim(&self, bytes: u64) -> bool {
        let free = self.watermark().saturating_sub(self.used());
        let add = |claimed: u64| Some(claimed + bytes).filter(|sum| *sum <= free);
        let order = Ordering::Relaxed;
        self.limit.is_none() || self.claimed.fetch_update(order, order, add).is_ok()
    }

    /// What the node refuses for lack of memory, and what to do.
    #[must_use]
    pub fn problem(&self) -> Option<&'static str> {
        if self.is_low() {
            Some(
                "memory is low, so it refuses new sessions, locks, messages and cache writes: delete data, or add memory",
            )
        } else {
            self.is_short()
                .then_some("memory is low, so it refuses cache writes: delete keys, or add memory")
        }
    }

    fn look(&self) {
        if let Some(used) = fs::read_to_string("/proc/self/status")
            .ok()
            .and_then(|status| kibibytes(&status, "RssAnon:"))
        {
            self.learn(used);
        }
    }

    fn learn(&self, used: u64) {
        self.used.store(used, Ordering::Relaxed);
        let faded = self.claimed.load(Ordering::Relaxed) / CLAIM_LOOKS;
        self.claimed.fetch_sub(faded, Ordering::Relaxed);
        let Some(limit) = self.limit else { return };
        let was_low = self.is_low();
        let is_above = |mark: u64| used > limit / 100 * mark;
        let in_a_row = |looks: &AtomicU64, goes_on: bool| {
            let count = if goes_on {
                looks.load(Ordering::Relaxed) + 1
            } else {
                0
            };
            looks.store(count, Ordering::Relaxed);
            count
        };
        let high_looks = in_a_row(&self.high_looks, is_above(HIGH));
        let calm_looks = in_a_row(&self.calm_looks, !is_above(HIGH));
        let stays_low = was_low && is_above(AMPLE) && calm_looks < CALM_LOOKS;
        let is_low = high_looks >= HIGH_LOOKS || is_above(CRITICAL) || stays_low;
        self.low.store(is_low, Ordering::Relaxed);
        let (used_mib, limit_mib) = (used >> 20, limit >> 20);
        let was_short = self.is_short();
        let is_short = is_above(if was_short { SHORT_UNTIL } else { SHORT });
        self.short.store(is_short, Ordering::Relaxed);
        match (was_short, is_short) {
            (false, true) => tracing::warn!(
                used_mib,
                limit_mib,
                "memory short: the cache refuses writes unless other nodes have room, so that locks and queues go on"
            ),
            (true, false) => tracing::info!(used_mib, limit_mib, "memory is no longer short"),
            (false, false) | (true, true) => {}
        }
        match (was_low, is_low) {
            (false, true) => tracing::warn!(
                used_mib,
                limit_mib,
                "memory low: requests that need more are refused, until there are fewer locks, sessions, messages or cached keys, or the node has more memory"
            ),
            (true, false) => tracing::info!(used_mib, limit_mib, "there is memory again"),
            (false, false) | (true, true) => {}
        }
    }
}

/// Turns huge pages off for this process if it may hold many shards, or has little memory. The allocator uses them,
/// which makes locks a tenth faster, but also makes 2 MiB of Raft's untouched buffers resident for each replica.
pub fn fit_pages_to(shards: usize, memory: &Memory) {
    let is_small = memory
        .limit
        .is_some_and(|limit| limit < MIN_BYTES_ON_HUGE_PAGES);
    if shards > MAX_SHARDS_ON_HUGE_PAGES || is_small {
        stop_huge_pages();
    }
}

/// Those that the process has stay, until the allocator returns a part of them.
fn stop_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = nix::sys::prctl::set_thp_disable(true) {
        tracing::warn!(%error, "huge pages stay on: the node uses more memory");
    }
}

/// Lets the allocator return unused pages to the system. mimalloc collects a thread's pages once in 10,000 allocations
/// of over 1 KiB, which an idle node takes long to make; `mi_collect` would need `unsafe`.
fn return_unused_pages() {
    for _ in 0..NUDGES {
        drop(black_box(Vec::<u8>::with_capacity(NUDGE_BYTES)));
    }
}

/// Looks at it now and then, until cancelled. After each look, the cache may `fit` itself into its share; and now and
/// then, the shards are to `forget_old` log entries.
pub async fn watch(
    memory: Arc<Memory>,
    fit: impl Fn(&Memory, &mut Share),
    forget_old: impl Fn(),
    stop: CancellationToken,
) {
    let mut share = Share::default();
    let mut has_grown = false;
    let mut looks = interval(LOOK);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for look in 0_u64.. {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = looks.tick() => {}
        }
        return_unused_pages();
        memory.look();
        if !has_grown && memory.used() > MAX_BYTES_IN_HUGE_PAGES {
            has_grown = true;
            stop_huge_pages();
        }
        let is_above = |limit: u64| memory.used() > limit / 100 * TARGET;
        if look.is_multiple_of(AGING_LOOKS) || memory.limit.is_some_and(is_above) {
            forget_old();
        }
        fit(&memory, &mut share);
        let is_tight = share.is_tight(memory.limit(), memory.used());
        memory.tight.store(is_tight, Ordering::Relaxed);
    }
}

/// What the process may use, in bytes: what is configured, or else what its container or machine has.
#[must_use]
pub fn limit(configured: Option<u64>) -> Option<u64> {
    configured.or_else(available)
}

/// The least of the limits of the process's control groups and the machine's memory, in bytes. None on systems
/// that do not say so in Linux's way.
fn available() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo").ok();
    let machine = machine.and_then(|text| kibibytes(&text, "MemTotal:"));
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = groups.lines().flat_map(limits_of_group);
    limits.chain(machine).min()
}

/// The limits that a line of `/proc/self/cgroup` leads to, `number:controllers:path`: those of the group and of
/// all above it. Within a container the group's own path may not be there, and its root is the group.
fn limits_of_group(line: &str) -> Vec<u64> {
    let mut parts = line.splitn(3, ':').skip(1);
    let (root, file) = match parts.next() {
        Some("") => ("/sys/fs/cgroup", "memory.max"),
        Some("memory") => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
        Some(_) | None => return Vec::new(),
    };
    let path = parts.next().unwrap_or_default().trim_start_matches('/');
    let groups = Path::new(path).ancestors();
    let limits = groups.filter_map(|group| {
        let text = fs::read_to_string(Path::new(root).join(group).join(file)).ok()?;
        // Without a limit it says `max`, or a number that no machine has.
        text.trim().parse().ok()
    });
    limits.collect()
}

/// The value of a line such as `MemTotal:  24684168 kB`, in bytes.
fn kibibytes(text: &str, key: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    let number: u64 = line.split_whitespace().next()?.parse().ok()?;
    number.checked_mul(1_024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_is_left_when_clearly_less_is_used() {
        let memory = Memory {
            limit: Some(1_000),
            used: AtomicU64::new(0),
            claimed: AtomicU64::new(0),
            high_looks: AtomicU64::new(0),
            calm_looks: AtomicU64::new(0),
            low: AtomicBool::new(false),
            short: AtomicBool::new(false),
            tight: AtomicBool::new(false),
            buffers: buffers::Pool::default(),
        };
        let at = |used| {
            memory.learn(used);
            memory.is_low()
        };
        assert_eq!([at(850), at(750)], [false, false]);
        assert_eq!((1..100).find(|_| at(751)), Some(HIGH_LOOKS));
        assert_eq!([at(701), at(700), at(750)], [true, false, false]);
        assert_eq!([at(851), at(700)], [true, false]);
        assert!(at(930));
        assert_eq!((1..100).find(|_| !at(730)), Some(CALM_LOOKS));
        let short_at = |used| {
            memory.learn(used);
            memory.is_short()
        };
        let short = [581, 580, 620, 621].map(short_at);
        assert_eq!(short, [true, false, false, true]);
    }

    #[test]
    fn what_linux_says_is_understood() {
        let text = "MemFree: 1 kB\nMemTotal:       24684168 kB\n";
        assert_eq!(kibibytes(text, "MemTotal:"), Some(24_684_168 << 10));
        assert_eq!(kibibytes(text, "Nothing:"), None);
        if cfg!(target_os = "linux") {
            let memory = Memory::new(None);
            assert!(memory.used() > 0 && memory.limit() > memory.used());
            assert_eq!(Memory::new(Some(7)).limit(), 7);
        }
    }
}
