//! How a node divides its memory limit. `docs/reference/memory.md` shows the same figures to users.
//!
//! Invariant: the budgets follow from the limit alone, and together stay below it.

/// For the program, RocksDB and threads' stacks, whatever the node stores.
const OVERHEAD: u64 = 64 << 20;
/// The size of the pool of buffers, in percent of the limit.
const BUFFERS: u64 = 12;
/// Resident memory above this share blows the fuse, in percent. The rest is for what is under way by then.
const FUSE: u64 = 85;
/// The share of the limit that locks have to themselves, in percent.
const LOCKS: u64 = 2;
/// A node that knows no limit refuses no data, and sizes its buffers and copies as if it had this one.
const ASSUMED_LIMIT: u64 = 4 << 30;

/// In bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// The limit, or an assumed one.
    pub total: u64,
    /// From this size of the state on, large users are refused.
    pub soft_limit: u64,
    /// From this one on, all are.
    pub hard_limit: u64,
    /// Copies that can be dropped get what the state leaves of this.
    pub copies: u64,
    /// The pool for requests and replies.
    pub buffers: u64,
    /// While all locks and sessions take no more, sessions with few locks are never refused for lack of memory.
    pub locks: u64,
    /// Of resident memory.
    pub fuse: u64,
}

impl Thresholds {
    /// Of a limit in bytes; 0: unknown.
    #[must_use]
    pub fn of(limit: u64) -> Self {
        if limit == 0 {
            return Self {
                soft_limit: u64::MAX / 2,
                hard_limit: u64::MAX / 2,
                fuse: u64::MAX,
                ..Self::of(ASSUMED_LIMIT)
            };
        }
        let twelfth = (limit - OVERHEAD.min(limit / 4)) / 12;
        Self {
            total: limit,
            soft_limit: 8 * twelfth,
            hard_limit: 9 * twelfth,
            copies: 6 * twelfth,
            buffers: limit / 100 * BUFFERS,
            locks: limit / 100 * LOCKS,
            fuse: limit / 100 * FUSE,
        }
    }

    /// So many percent of the limit.
    #[must_use]
    pub const fn share(&self, percent: u64) -> u64 {
        self.total / 100 * percent
    }
}
