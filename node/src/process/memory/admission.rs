//! Decides which users may grow on a node that is short of memory.
//!
//! Invariant: of two users of one kind, the larger is refused first.

use std::{collections::BTreeSet, sync::atomic::Ordering};

use lockstep_model::queue::id::QueueId;

use super::{LOW, Memory, MemoryUser, NO_COPIES, SHARED, TARGET};

// Marks, in percent of the limit.

/// Up to this share sessions open although locks are large.
const NEW_SESSIONS: u64 = 78;
/// Up to this share a session with few locks gets more although locks are large. Small queues keep what is left.
const FEW_LOCKS: u64 = 81;
/// A user of at most this share is judged by the baseline, not by live memory.
const SMALL: u64 = 2;
/// A nearly empty queue or namespace grows up to this share. Others stop at [`SHARED`] as their own leaders measure it,
/// which can leave another node some percent above that.
const NEARLY_EMPTY: u64 = 85;
/// Against that mark, a user's size counts so many times.
const NEARLY_EMPTY_FACTOR: u64 = 32;
/// With gaps of this share, nearly empty queues and namespaces have a reserve. Passing buffers leave smaller ones.
const RESERVE_GAPS: u64 = 6;
/// That reserve ends when the users of at most one part in so many of the limit are not [`SMALL`] together, or hundreds of
/// them could use up the reserve for locks.
const TINY_PARTS: u64 = 200;
/// After a large deletion, the voters' reports of a shortage can outlast this node's own by so many looks.
const STALE_REPORT_LOOKS: u64 = 50;

impl Memory {
    /// True if a user may grow although the voters of its shard are short of memory.
    #[must_use]
    pub fn admits(&self, user: MemoryUser) -> bool {
        self.admits_of(user, None)
    }

    /// The same for a caller that knows the user's tenant: a new queue or namespace is not measured yet, and locks are
    /// judged by the tenant that asks.
    #[must_use]
    pub fn admits_of(&self, user: MemoryUser, tenant: Option<&str>) -> bool {
        let bytes = self.users.read().judged_size(user, tenant);
        self.admits_size(user, bytes)
    }

    /// True if a session may open although it does not [admit](Self::admits) locks.
    #[must_use]
    pub fn admits_new_sessions(&self) -> bool {
        self.baseline() <= self.mark(NEW_SESSIONS)
    }

    /// True if a session with few locks may get more although it does not [admit](Self::admits) locks.
    #[must_use]
    pub fn admits_few_locks(&self) -> bool {
        self.baseline() <= self.mark(FEW_LOCKS)
    }

    /// True if a restore may go on. It has the cluster to itself, and brings what may have filled nodes of the same size.
    #[must_use]
    pub fn admits_restore(&self) -> bool {
        self.baseline() <= self.mark(SHARED)
    }

    /// True if sessions with few locks go on although nothing else does. All locks together are small, so refusing
    /// them would save next to nothing.
    #[must_use]
    pub fn has_lock_reserve(&self) -> bool {
        let locks = self.users.read().bytes.get(&MemoryUser::Locks).copied();
        // Far below its own marks, this node cannot tell what is small for the voters that have no memory.
        self.is_high() && !self.forbids_copies() && locks.is_some_and(|it| it <= self.mark(SMALL))
    }

    /// True if a nearly empty queue or namespace grows although nothing else does. Draining a backlog first takes more
    /// resident memory, but leaves gaps that are far larger than such a user.
    #[must_use]
    pub fn has_reserve_for(&self, user: MemoryUser, tenant: Option<&str>) -> bool {
        let used = self.used();
        let gaps = used.saturating_sub(self.live()) + self.unusable_gaps.load(Ordering::Relaxed);
        let bytes = self.users.read().judged_size(user, tenant);
        // Far below its own marks, this node cannot tell what is small for the voters that have no memory.
        user != MemoryUser::Locks
            && used > self.mark(SHARED)
            && gaps >= self.mark(RESERVE_GAPS)
            && used + NEARLY_EMPTY_FACTOR * bytes <= self.mark(NO_COPIES)
            && self.taken_by_tiny_users() <= self.mark(SMALL)
    }

    fn taken_by_tiny_users(&self) -> u64 {
        let (users, most) = (self.users.read(), self.limit() / TINY_PARTS);
        users.bytes.values().filter(|bytes| **bytes <= most).sum()
    }

    /// The users that it does not [admit](Self::admits).
    #[must_use]
    pub fn refused(&self) -> Vec<MemoryUser> {
        let users = self.users.read();
        let all = users.bytes.keys().copied();
        all.filter(|user| !self.admits_size(*user, users.judged_size(*user, None)))
            .collect()
    }

    /// The queues that take more than 2 % of the limit, alone or with their tenant's.
    #[must_use]
    pub fn sizable_queues(&self) -> BTreeSet<QueueId> {
        let users = self.users.read();
        let all = users.bytes.keys().copied();
        all.filter(|user| users.judged_size(*user, None) > self.mark(SMALL))
            .filter_map(|user| match user {
                MemoryUser::Queue(queue) => Some(queue),
                MemoryUser::Locks | MemoryUser::Namespace(_) => None,
            })
            .collect()
    }

    /// Takes in whether a look has found it above [`TARGET`].
    pub(super) fn note_half_full(&self, is_half_full: bool) {
        let left = self.half_full_looks.load(Ordering::Relaxed);
        let left = match is_half_full {
            true => STALE_REPORT_LOOKS,
            false => left.saturating_sub(1),
        };
        self.half_full_looks.store(left, Ordering::Relaxed);
    }

    fn was_half_full(&self) -> bool {
        self.used() > self.mark(TARGET) || self.half_full_looks.load(Ordering::Relaxed) > 0
    }

    fn admits_size(&self, user: MemoryUser, bytes: u64) -> bool {
        let taken = match bytes <= self.mark(SMALL) {
            true => self.baseline(),
            false => self.live(),
        };
        let fits_below = |percent| taken + bytes <= self.mark(percent);
        let has_share =
            fits_below(SHARED) || taken + NEARLY_EMPTY_FACTOR * bytes <= self.mark(NEARLY_EMPTY);
        match user {
            // Far below its own mark, this node cannot tell how much the voters that are short have left.
            MemoryUser::Namespace(_) => self.was_half_full() && has_share,
            MemoryUser::Queue(_) => !self.is_high() || has_share,
            MemoryUser::Locks => !self.is_high() || fits_below(LOW),
        }
    }
}
