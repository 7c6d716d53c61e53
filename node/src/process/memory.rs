//! Holds what a node keeps in memory to the [`Thresholds`] of its limit. `docs/internals/memory.md` has the design.
//!
//! The state counts by its logical size, on which all replicas agree, and which falls as soon as something is deleted.
//! [`Headroom`] says who may add to it.
//!
//! Invariant: resident memory decides only whether the fuse is blown.

mod budget;
mod buffers;
mod host;
mod loan;
mod pages;
mod permit;
mod tenants;
mod thresholds;
mod users;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};

pub use self::{
    budget::{Account, Reservation},
    buffers::{
        BufferCharge, Buffers, BuffersFull, MessageCharge, Outbox, Priority, StreamAllowance,
    },
    host::{limit, warn_if_unknown},
    loan::{Loan, Shortage},
    pages::{Pages, fit_pages_to_limit, fit_pages_to_shards},
    permit::{Allowance, Permit, PermitKind},
    tenants::{QuotaUse, TenantBytes},
    thresholds::Thresholds,
    users::{MemoryUser, NamedUser, ShardSizes, Users},
};
use super::headroom::Headroom;

/// While the fuse is blown, the state may grow by one part in so many of what is left below the limit. Small users then go
/// on beside a flood, and even an estimate that is far too low does no harm.
const FUSE_PARTS: u64 = 8;
/// A full node hovers around its soft limit. While it stays near that, a shortage is still reported for so many looks.
const LINGERING_LOOKS: u64 = 100;

/// The logical size of all states.
#[derive(Clone, Copy, Debug)]
pub struct StateSize {
    /// In bytes.
    pub bytes: u64,
    /// False if a shard was busy, so that an earlier size stands in for it.
    pub is_current: bool,
}

/// See the module. All in bytes.
#[derive(Debug, Default)]
pub struct Memory {
    /// The setting `memory_mib`.
    configured: Option<u64>,
    /// What the process may use; 0 where nothing says so.
    limit: AtomicU64,
    /// At the last look, as are the next two.
    resident: AtomicU64,
    state: AtomicU64,
    copies: AtomicU64,
    /// The state's hard limit while the fuse is blown; 0 while it is not.
    fused_limit: AtomicU64,
    /// What is left of [`LINGERING_LOOKS`].
    lingering: AtomicU64,
    budget: budget::Budget,
    ledger: Mutex<buffers::Ledger>,
    users: RwLock<Users>,
    tenants: tenants::Tenants,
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
        memory.learn_resident(host::resident().unwrap_or(0), false);
        memory
    }

    /// The pool for clients' buffers.
    #[must_use]
    pub fn buffers(self: &Arc<Self>) -> Buffers {
        Buffers(Arc::clone(self))
    }

    /// An empty reservation for the growth of admitted writes. To be dropped when they are applied, or lost.
    #[must_use]
    pub fn claim(self: &Arc<Self>) -> Reservation {
        Reservation::new(self.buffers(), Account::Writes, 0)
    }

    /// What the process may use; 0 where nothing says so.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.limit.load(Relaxed)
    }

    /// How that is divided.
    #[must_use]
    pub fn thresholds(&self) -> Thresholds {
        Thresholds::of(self.limit())
    }

    /// The state's soft limit; 0 without a limit.
    #[must_use]
    pub fn soft_limit(&self) -> u64 {
        self.thresholds().soft_limit.min(self.limit())
    }

    /// What was resident at the last look.
    #[must_use]
    pub fn resident(&self) -> u64 {
        self.resident.load(Relaxed)
    }

    /// The state, with the writes that are admitted.
    #[must_use]
    pub fn stored(&self) -> u64 {
        self.state.load(Relaxed) + self.budget.used(Account::Writes) as u64
    }

    /// What counts against the state's limits: that, and what clients hold beyond their shares.
    #[must_use]
    pub fn counted(&self) -> u64 {
        self.stored() + self.excess_of_permits()
    }

    /// What the state may still take. A blown fuse leaves little, and that only to small users.
    #[must_use]
    pub fn headroom(&self) -> Headroom {
        let (limits, counted) = (self.thresholds(), self.counted());
        match self.fused_limit.load(Relaxed) {
            0 => Headroom::new(counted, limits.soft_limit, limits.hard_limit),
            fused => Headroom::new(counted, 0, fused.min(limits.hard_limit)),
        }
    }

    /// True while resident memory is so high that whatever can wait or be given up has to.
    #[must_use]
    pub fn is_fuse_blown(&self) -> bool {
        self.fused_limit.load(Relaxed) != 0
    }

    /// What is left below the limit, while the fuse is blown. Whatever clients can make grow then gets only a part of it.
    fn left_after_fuse(&self) -> Option<u64> {
        let left = || self.limit().saturating_sub(self.resident());
        self.is_fuse_blown().then(left)
    }

    /// True if any further growth could get the process killed.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.is_fuse_blown() && self.headroom().is_used_up()
    }

    /// True while the state leaves no room for copies, so that what can stay on disk is to stay there.
    #[must_use]
    pub fn is_tight(&self) -> bool {
        !self.headroom().is_ample()
    }

    /// What copies that can be dropped may take. They always get a little, or every read would go to a leader.
    #[must_use]
    pub fn room_for_copies(&self) -> u64 {
        let limits = self.thresholds();
        let left = match self.is_fuse_blown() {
            true => 0,
            false => limits.copies.saturating_sub(self.counted()),
        };
        left.max(limits.share(1))
    }

    /// True if the state would fit into its budget twice, so that changes may copy all of a captured one.
    #[must_use]
    pub fn has_room_for_a_capture(&self) -> bool {
        self.counted() + self.copies.load(Relaxed) < self.headroom().soft
    }

    /// What buffers may take beyond their pool: half of what the state leaves, as for any other user of its budget.
    #[must_use]
    pub fn spare(&self) -> u64 {
        self.unused().min(self.thresholds().total) / 2
    }

    /// What neither the state nor copies take of the state's budget.
    fn unused(&self) -> u64 {
        match self.is_fuse_blown() {
            true => 0,
            false => self
                .headroom()
                .hard
                .saturating_sub(self.copies.load(Relaxed)),
        }
    }

    /// Who takes the state's memory, as of the last measurement.
    pub fn users(&self) -> RwLockReadGuard<'_, Users> {
        self.users.read()
    }

    /// True at the soft limit, and while the state hovers around it. For reports, which must not flap.
    #[must_use]
    pub fn is_low(&self) -> bool {
        self.headroom().is_short() || self.lingering.load(Relaxed) > 0
    }

    /// What the node refuses for lack of memory, who takes the most, and what to do.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let headroom = self.headroom();
        let refused = if headroom.is_used_up() {
            "messages and cache writes, and may refuse new sessions and locks"
        } else if self.is_low() {
            "writes to large namespaces and queues"
        } else {
            return None;
        };
        let permits: usize = self.permits().map(|(_, bytes)| bytes).sum();
        let clients = (permits + self.budget.pooled()) as u64;
        let remedy = if self.is_fuse_blown() && clients > self.thresholds().buffers {
            format!(
                "clients hold {} MiB: disconnect some, or add memory",
                clients >> 20
            )
        } else if self.is_fuse_blown() && self.counted() < self.thresholds().soft_limit {
            "its data would fit, so if this lasts, the memory is fragmented: restart the nodes one at a time".to_owned()
        } else {
            "delete data, or add memory".to_owned()
        };
        let largest = users::listed("The largest users are", &self.users().largest);
        Some(format!(
            "memory is low, so it refuses {refused}: {remedy}{largest}"
        ))
    }

    /// Takes one look at the state, and at resident memory. `measure` is told whether it has to see the very latest entries.
    /// `was_loaded`: the node had loaded all its states at the last look.
    pub fn look(&self, measure: impl FnOnce(bool) -> StateSize, was_loaded: bool) {
        self.budget.settle_writes(|has_ended| {
            let state = measure(has_ended);
            self.state.store(state.bytes, Relaxed);
            state.is_current
        });
        self.learn_resident(host::resident().unwrap_or(0), was_loaded);
        self.learn_shortage();
    }

    /// Takes in how much the copies that can be dropped take.
    pub fn learn_copies(&self, bytes: u64) {
        self.copies.store(bytes, Relaxed);
    }

    fn learn_shortage(&self) {
        let headroom = self.headroom();
        let looks = if headroom.is_short() {
            LINGERING_LOOKS
        } else if headroom.looking_ahead().is_short() {
            self.lingering.load(Relaxed).saturating_sub(1)
        } else {
            0
        };
        self.lingering.store(looks, Relaxed);
    }

    /// Follows a container that was resized.
    pub fn read_limit(&self) {
        if let Some(limit) = limit(self.configured) {
            let before = self.limit.swap(limit, Relaxed);
            if before != 0 && before != limit {
                tracing::info!(limit_mib = limit >> 20, "the memory limit has changed");
            }
        }
    }

    /// While the fuse stays blown, its limit only falls: what is deleted leaves gaps that other values may not fit into.
    /// That holds only if the state `was_loaded` at the last look, since what is still being loaded is not counted yet.
    fn learn_resident(&self, resident: u64, was_loaded: bool) {
        self.resident.store(resident, Relaxed);
        let fused = (resident > self.thresholds().fuse).then(|| {
            let left = self.limit().saturating_sub(resident);
            let limit = (self.counted() + left / FUSE_PARTS).max(1);
            match self.fused_limit.load(Relaxed) {
                before @ 1.. if was_loaded => before.min(limit),
                _ => limit,
            }
        });
        self.fused_limit.store(fused.unwrap_or(0), Relaxed);
    }
}

#[cfg(test)]
mod tests;
