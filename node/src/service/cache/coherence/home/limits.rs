//! Holds namespaces to their limits: grants agents credit, and evicts the least recently used keys.
//!
//! Invariants: what is kept here belongs to one term; the memory is read under this lock, so that no grant goes by an
//! older state than the one before; and the home takes its steps outside of it.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use lockstep_model::cache::{
    CacheStore,
    home::HomeEvent,
    id::{AgentId, CacheKey, NamespaceId, Term, Version},
    lru::{Lru, Pressure},
    quota::{Credit, Ledger, Report},
};

use super::ShardHome;
use crate::{
    process::{
        long_lock::LongMutex,
        memory::{Loan, MemoryUser, QuotaUse, Shortage},
    },
    replica::{admission::Growth, capacity::FreeCapacity},
    service::cache::coherence::now,
};

/// Percent of the node's memory that the patches of a shard may take. It is small, because only a write of a string frees them.
const PATCH_PERCENT: u64 = 1;
/// A shard's stored replies take one part in so many of the state's headroom: the log and snapshots copy each several times.
const REPLIES_PARTS: u64 = 4;

/// Keys that the homes on this node have evicted, since the start.
pub static EVICTED_KEYS: AtomicU64 = AtomicU64::new(0);

/// Memory that an evicting namespace may take in a shard although memory is short, so that an empty one still works.
const MIN_EVICTING_BYTES: u64 = 8 << 20;
/// From this share of its tenant's quota, in percent, an evicting namespace grows no further. The rest is left to the
/// tenant's other namespaces and queues, which would otherwise always find the quota used up.
const QUOTA_SCARCE: u64 = 80;
/// From this share it shrinks.
const QUOTA_SHORT: u64 = 90;

/// Of one home.
#[derive(Default)]
pub(super) struct Limits(LongMutex<Option<State>>);

struct State {
    term: Term,
    ledgers: BTreeMap<NamespaceId, Ledger>,
    lrus: BTreeMap<NamespaceId, Lru>,
}

impl Limits {
    /// The home of a term begins; none: it has ended.
    pub(super) fn reset(&self, term: Option<Term>) {
        *self.0.lock() = term.map(|term| State {
            term,
            ledgers: BTreeMap::new(),
            lrus: BTreeMap::new(),
        });
    }
}

impl State {
    fn victims(&mut self, store: &CacheStore, namespace: NamespaceId) -> Vec<(CacheKey, Version)> {
        // The setting may have changed since the last tick.
        let lru = self.lrus.get_mut(&namespace);
        let Some(lru) = lru.filter(|_| store.evicts(namespace)) else {
            return Vec::new();
        };
        let growth = self.ledgers.get(&namespace).map_or(0, Ledger::growth);
        lru.victims(store, growth)
    }

    fn lru(&mut self, store: &CacheStore, namespace: NamespaceId) -> Option<&mut Lru> {
        store.evicts(namespace).then(|| {
            let lru = self.lrus.entry(namespace);
            lru.or_insert_with(|| Lru::new(namespace))
        })
    }
}

impl ShardHome {
    /// Runs `decide`, and evicts the values that it returns.
    fn evict(
        self: &Arc<Self>,
        decide: impl FnOnce(&mut State, &CacheStore) -> Vec<(CacheKey, Version)>,
    ) {
        let decided = self.limits.0.lock().as_mut().and_then(|state| {
            let victims = self.store(|store| decide(state, store))?;
            Some((state.term, victims))
        });
        if let Some((term, victims)) = decided {
            for (key, version) in victims {
                self.step(term, HomeEvent::Expire(key, version));
            }
        }
    }

    /// Follows the namespaces' settings and the node's memory, and evicts where a limit was lowered.
    pub(super) fn tend_limits(self: &Arc<Self>) {
        self.evict(|state, store| {
            state.ledgers.retain(|_, ledger| {
                ledger.expire(now());
                !ledger.is_empty()
            });
            state.lrus.retain(|namespace, _| store.evicts(*namespace));
            let mut victims = Vec::new();
            for namespace in store.evicting() {
                if let Some(lru) = state.lru(store, namespace) {
                    lru.set_pressure(store, self.pressure(namespace));
                    lru.shrink(store);
                }
                victims.extend(state.victims(store, namespace));
            }
            victims
        });
    }

    /// A write or a deletion of a key is applied.
    pub(super) fn applied(self: &Arc<Self>, key: &CacheKey) {
        let namespace = key.namespace();
        let has_lru = |state: &State| state.lrus.contains_key(&namespace);
        if !self.limits.0.lock().as_ref().is_some_and(has_lru) {
            return;
        }
        self.evict(|state, store| {
            let lru = state.lrus.get_mut(&namespace);
            if lru.is_some_and(|lru| lru.applied(store, key)) {
                EVICTED_KEYS.fetch_add(1, Ordering::Relaxed);
            }
            state.victims(store, namespace)
        });
    }

    /// Reserves memory for the log entry of a program that has stored so many bytes.
    ///
    /// # Errors
    /// If the entry is large, and does not fit.
    pub fn reserve_entry(&self, bytes: usize) -> Result<Option<Loan>, Shortage> {
        self.replica.reserve_entry(bytes)
    }

    /// This node's memory.
    #[must_use]
    pub fn node_memory(&self) -> &Arc<crate::process::memory::Memory> {
        self.replica.node_memory()
    }

    /// True if new hashes are to stay on disk.
    #[must_use]
    pub fn saves_memory(&self) -> bool {
        self.replica.node_memory().is_tight()
    }

    /// Bytes by which the patches of this shard's strings may grow.
    #[must_use]
    pub fn patch_room(&self) -> u64 {
        if self.saves_memory() {
            return 0;
        }
        let most = self.node_memory().thresholds().share(PATCH_PERCENT);
        most.saturating_sub(self.store(CacheStore::patch_bytes).unwrap_or(most))
    }

    /// Bytes by which this shard's stored replies may grow. Small databases get some on a full node too.
    #[must_use]
    pub fn reply_room(&self) -> usize {
        let memory = self.node_memory();
        let most = (memory.headroom().soft / REPLIES_PARTS).max(memory.thresholds().share(1));
        let most = usize::try_from(most).unwrap_or(usize::MAX);
        most.saturating_sub(self.store(CacheStore::reply_bytes).unwrap_or(most))
    }

    /// What the shard's voters have left.
    #[must_use]
    pub fn room(&self) -> FreeCapacity {
        self.replica.room()
    }

    pub(super) fn pressure(&self, namespace: NamespaceId) -> Pressure {
        let (memory, headroom) = (self.replica.node_memory(), self.room().memory);
        let size = || {
            memory
                .users()
                .judged_memory(MemoryUser::Namespace(namespace), None)
        };
        let of_node = if !headroom.admits(size, 0) {
            Pressure::Short
        } else if !headroom.looking_ahead().admits(size, 0) {
            Pressure::Scarce
        } else {
            Pressure::None
        };
        let quota = memory.quota_of(MemoryUser::Namespace(namespace), None);
        let has_reached = |percent| quota.as_ref().is_some_and(|it| it.has_reached(percent));
        if has_reached(QUOTA_SHORT) {
            Pressure::Short
        } else if has_reached(QUOTA_SCARCE) && of_node == Pressure::None {
            Pressure::Scarce
        } else {
            of_node
        }
    }

    /// True if a namespace may grow in memory. One that makes up for its writes by evicting counts as draining.
    #[must_use]
    pub fn has_memory_for(
        &self,
        namespace: NamespaceId,
        tenant: Option<&str>,
        growth: Growth,
    ) -> bool {
        let (room, of) = (self.room(), (MemoryUser::Namespace(namespace), tenant));
        let admits = |growth| room.has_memory_for(self.node_memory(), of, growth);
        admits(growth)
            || match growth {
                Growth::Data(bytes) => {
                    // At the hard limit nothing is left to keep for others, and only its writes make it shrink.
                    let has_reserve = admits(Growth::Drain(bytes.max(1)))
                        || (room.memory.is_used_up() && !room.is_exhausted);
                    has_reserve && self.evicts_for_memory(namespace, true)
                }
                Growth::Drain(_) => false,
            }
    }

    /// True if a namespace may store more on the disk.
    #[must_use]
    pub fn has_disk_for(&self, namespace: NamespaceId, tenant: Option<&str>) -> bool {
        let of = (MemoryUser::Namespace(namespace), tenant);
        self.room().has_disk_for(self.node_memory(), of)
    }

    /// The quota that stops a namespace, unless it makes up for its writes by evicting.
    #[must_use]
    pub fn quota_stopping(&self, namespace: NamespaceId, tenant: Option<&str>) -> Option<QuotaUse> {
        let user = MemoryUser::Namespace(namespace);
        let quota = self.replica.node_memory().quota_of(user, tenant)?;
        let is_stopped =
            quota.stops(user) && !self.evicts_for_memory(namespace, quota.has_reserve(0));
        is_stopped.then_some(quota)
    }

    /// With a reserve, the namespace may grow to [`MIN_EVICTING_BYTES`] before it has to evict.
    fn evicts_for_memory(&self, namespace: NamespaceId, has_reserve: bool) -> bool {
        let least = if has_reserve { MIN_EVICTING_BYTES } else { 0 };
        let mut state = self.limits.0.lock();
        let makes_room = |store: &CacheStore| {
            let lru = state.as_mut()?.lru(store, namespace)?;
            // Memory may have become short since the last tick.
            lru.set_pressure(store, Pressure::Short);
            Some(lru.makes_room(store, least))
        };
        self.store(makes_room) == Some(Some(true))
    }

    /// Those of these namespaces whose agents are to store nothing: they are at their limit, or they are refused for
    /// their size. An agent can tell by itself whether a quota stops one that does not evict.
    pub(super) fn full(&self, namespaces: &[NamespaceId]) -> HashSet<NamespaceId> {
        let is_full = |namespace: &NamespaceId| {
            let read = |store: &CacheStore| (store.evicts(*namespace), store.is_full(*namespace));
            let has_room = self.has_disk_for(*namespace, None)
                && self.has_memory_for(*namespace, None, Growth::Data(0));
            match self.store(read).unwrap_or_default() {
                (true, _) => !has_room || self.quota_stopping(*namespace, None).is_some(),
                (false, is_full) => is_full || !has_room,
            }
        };
        namespaces.iter().copied().filter(is_full).collect()
    }

    /// An agent has used keys, in this order.
    pub fn used(self: &Arc<Self>, keys: impl Iterator<Item = CacheKey>) {
        self.evict(|state, store| {
            for key in keys {
                if let Some(lru) = state.lru(store, key.namespace()) {
                    lru.used(store, &key);
                }
            }
            Vec::new()
        });
    }

    /// Answers an agent's report. Without a home here, or before it has heard of the namespace, writes have to wait.
    pub fn grant_credit(
        self: &Arc<Self>,
        agent: AgentId,
        namespace: NamespaceId,
        report: Report,
    ) -> Credit {
        let (mut credit, time) = (Credit::default(), self.replica.time.now());
        self.evict(|state, store| {
            let capped = state.lrus.get(&namespace).and_then(|lru| lru.limit(store));
            if let Some(mut limit) = capped.or_else(|| store.limit(namespace)) {
                // A value may be larger than a namespace was when its size was capped.
                let own = store.limit(namespace).map_or(0, |it| it.max_bytes);
                limit.max_bytes = limit.max_bytes.max(report.needed.min(own));
                let ledger = state.ledgers.entry(namespace).or_default();
                credit = ledger.grant(now(), agent, report, limit);
                if let Some(free) = credit.free.filter(|free| report.wanted > *free) {
                    // Expired values refuse no write: it waits for their deletion.
                    let expired = store.expired_bytes(namespace, time);
                    credit.free = expired.map(|expired| free + expired);
                }
            } else if store.is_gone(namespace) {
                // Their writers hear of the deletion like all others.
                credit.granted = report.wanted;
            }
            state.lru(store, namespace);
            state.victims(store, namespace)
        });
        credit
    }
}
