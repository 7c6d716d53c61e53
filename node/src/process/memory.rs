//! How much memory the node uses, and who gives way when it runs out. `docs/internals/memory.md` has the design.
//!
//! Replicas hold the same state, so they run out of memory together. The cache gives way first: its lines shrink
//! ([`Share`]), then its large namespaces stop growing. Large queues stop next, and locks last.
//!
//! Invariant: live memory is never above resident memory.

mod admission;
mod baseline;
mod buffers;
mod gaps;
mod host;
mod measurement;
mod pages;
mod reservation;
mod share;
mod tenants;
mod users;
mod watch;

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use parking_lot::{Mutex, RwLock};

use self::gaps::Gaps;
pub use self::{
    buffers::{BufferCharge, Buffers, BuffersFull, CallSlot, ConsumerSlot, Outbox, ReceivedCharge},
    host::limit,
    pages::{fit_pages_to_limit, fit_pages_to_shards},
    reservation::{MemoryReservation, Shortage},
    share::Share,
    tenants::{QuotaUse, TenantBytes},
    users::{MemoryUser, NamedUser, ShardSizes, Users},
    watch::watch,
};

// Marks, in percent of the limit.

/// The cache's lines grow only up to this share, and log entries are not kept in memory above it.
const TARGET: u64 = 50;
/// Above this share a namespace that evicts grows no further: far enough below [`SHORT`] to stop in time.
const EVICTING: u64 = 59;
/// Above this share large namespaces are refused.
const SHORT: u64 = 62;
/// Below this share they grow again.
const SHORT_UNTIL: u64 = 58;
/// Above this share large queues are refused, and so are locks if they are many.
const HIGH: u64 = 75;
/// A queue or a namespace is large if it takes more than is left below this share. So each further one that fills up
/// takes only half of the rest.
const SHARED: u64 = 82;
/// The same for locks and sessions, whose reserve lies between the two. Nothing grows once the baseline is above it.
const LOW: u64 = 86;
/// Below this share they grow again.
const LOW_UNTIL: u64 = 83;
/// Above this share of resident memory nothing grows, and a follower takes no more log entries: leaders with more memory
/// would write on.
const EXHAUSTED: u64 = 90;
/// Above this share of resident memory, no captured state may cause another copy: a few bytes of log can cause many.
/// The reserves for locks and for nearly empty users end here too.
const NO_COPIES: u64 = 94;

/// A node whose unusable gaps have this share says so, because deleting more may not help.
const FRAGMENTED: u64 = 25;
/// Stored replies take one part in so many of the free memory: the log and snapshots copy each of them several times.
const REPLIES_SHARE: u64 = 4;
/// Stored replies leave so many bytes free below [`SHARED`]. In bytes, because their copies are no larger on a larger node.
const REPLIES_MARGIN: u64 = 64 << 20;
/// [`Memory::note_eviction`] holds for so many looks: several ticks of a home.
const EVICTION_LOOKS: u64 = 50;

/// See the module.
#[derive(Debug, Default)]
pub struct Memory {
    /// The setting `memory_mib`, in bytes.
    configured: Option<u64>,
    /// What the process may use, in bytes; 0 where nothing says so.
    limit: AtomicU64,
    used: AtomicU64,
    live: AtomicU64,
    /// The latest [`baseline::Baseline`]; 0 before the first.
    baseline: AtomicU64,
    /// Up to so many resident bytes, the gaps of the latest large deletion count in full; 0 before the first.
    used_after_deletion: AtomicU64,
    /// Bytes of gaps that count as live memory.
    unusable_gaps: AtomicU64,
    /// Bytes of recent [`Self::claim`]s, which `live` may not show yet.
    claimed: AtomicU64,
    /// For how many looks in a row it was above [`LOW`].
    low_looks: AtomicU64,
    /// For how many it was not.
    calm_looks: AtomicU64,
    /// For how many more looks a namespace counts as shrinking.
    eviction_looks: AtomicU64,
    /// For how many more looks it counts as having been above [`TARGET`].
    half_full_looks: AtomicU64,
    low: AtomicBool,
    short: AtomicBool,
    tight: AtomicBool,
    users: RwLock<Users>,
    tenants: tenants::Tenants,
    buffers: buffers::Pool,
    reserved: Mutex<reservation::Ledger>,
}

impl Memory {
    /// Of a process that may use so many bytes; none: what its container or machine has.
    #[must_use]
    pub fn new(configured: Option<u64>) -> Self {
        let memory = Self {
            configured,
            ..Self::default()
        };
        memory.read_limit();
        memory.look(&mut Gaps::default());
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

    /// True while only those grow whom it [admits](Self::admits). Always so while [`Self::is_low`].
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.short.load(Ordering::Relaxed)
    }

    /// True while large queues are refused.
    #[must_use]
    pub fn is_high(&self) -> bool {
        self.live() > self.mark(HIGH)
    }

    /// True while what can stay on disk is to stay there.
    #[must_use]
    pub fn is_tight(&self) -> bool {
        self.tight.load(Ordering::Relaxed)
    }

    /// True while a namespace that evicts is to evict as much as it stores.
    #[must_use]
    pub fn demands_eviction(&self) -> bool {
        self.live() > self.mark(EVICTING)
    }

    /// A home on this node shrinks a namespace by evicting.
    pub fn note_eviction(&self) {
        self.eviction_looks.store(EVICTION_LOOKS, Ordering::Relaxed);
    }

    /// True while eviction is about to end the shortage, which has not reached queues yet.
    #[must_use]
    pub fn is_making_room(&self) -> bool {
        self.eviction_looks.load(Ordering::Relaxed) > 0 && !self.is_high()
    }

    /// True while resident memory is so high that whatever can wait or be given up has to.
    #[must_use]
    pub fn is_critical(&self) -> bool {
        self.used() > self.mark(LOW)
    }

    /// True while nothing would be refused even if changes copied all of a captured state.
    #[must_use]
    pub fn has_room_for_a_copy(&self) -> bool {
        self.used() <= self.mark(EVICTING) / 2
    }

    /// Bytes of replies that a shard may store: a share of what is free, and at least a hundredth of the limit.
    /// What is below [`EVICTING`] counts as free on any node, however small.
    #[must_use]
    pub fn room_for_replies(&self) -> u64 {
        let end = self.mark(SHARED).saturating_sub(REPLIES_MARGIN);
        let free = end.max(self.mark(EVICTING)).saturating_sub(self.live());
        (free / REPLIES_SHARE).max(self.mark(1))
    }

    /// Bytes that can become resident before the smallest queues and namespaces are refused.
    #[must_use]
    pub fn spare(&self) -> u64 {
        self.mark(SHARED).saturating_sub(self.used())
    }

    /// True while the process is about to be killed for its memory.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.used() > self.mark(EXHAUSTED)
    }

    /// True while a shard must not change beside a captured state, however little it logs.
    #[must_use]
    pub fn forbids_copies(&self) -> bool {
        self.used() > self.mark(NO_COPIES)
    }

    /// So many percent of the limit, in bytes; out of reach without a limit.
    fn mark(&self, percent: u64) -> u64 {
        match self.limit() {
            0 => u64::MAX,
            limit => limit / 100 * percent,
        }
    }

    /// Bytes that were resident at the last look.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Those of them that count against the marks: all but the gaps that new data can fill.
    #[must_use]
    pub fn live(&self) -> u64 {
        self.live.load(Ordering::Relaxed)
    }

    /// Live memory without the node's passing overhead.
    fn baseline(&self) -> u64 {
        match self.baseline.load(Ordering::Relaxed) {
            0 => self.live(),
            baseline => baseline.min(self.live()),
        }
    }

    /// What the process may use, in bytes; 0 where nothing says so.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    /// Above so many bytes large namespaces are refused; 0 without a limit.
    #[must_use]
    pub fn watermark(&self) -> u64 {
        self.limit() / 100 * SHORT
    }

    /// Announces an allocation that comes too fast for the next look. False if it would pass the [`Self::watermark`];
    /// a hundredth of the limit is always free, for small namespaces.
    #[must_use]
    pub fn claim(&self, bytes: u64) -> bool {
        let free = self.mark(SHORT).saturating_sub(self.live());
        let free = free.max(self.mark(1));
        let add = |claimed: u64| claimed.checked_add(bytes).filter(|sum| *sum <= free);
        let order = Ordering::Relaxed;
        self.claimed.fetch_update(order, order, add).is_ok()
    }

    /// The largest users, the largest first.
    #[must_use]
    pub fn largest_users(&self) -> Vec<NamedUser> {
        self.users.read().largest.clone()
    }

    /// What the node refuses for lack of memory, who takes the most, and what to do.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let refused = if self.is_low() {
            "messages and cache writes, and may refuse new sessions and locks"
        } else if self.is_high() {
            "writes to large namespaces and queues"
        } else if self.is_short() {
            "writes to large namespaces"
        } else {
            return None;
        };
        let largest = tenants::listed("The largest users are", &self.largest_users());
        let remedy = match self.unusable_gaps.load(Ordering::Relaxed) > self.mark(FRAGMENTED) {
            true => "much of it is fragmented, so restart the nodes one at a time",
            false => "delete data, or add memory",
        };
        Some(format!(
            "memory is low, so it refuses {refused}: {remedy}{largest}"
        ))
    }
}

#[cfg(test)]
mod tests;
