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
    Memory,
    home::HomeEvent,
    id::{AgentId, CacheKey, NamespaceId, Term, Version},
    lru::{Lru, Pressure},
    quota::{Credit, Ledger, Report},
};

use super::ShardHome;
use crate::{
    process::{
        long_lock::LongMutex,
        memory::{MemoryReservation, MemoryUser, QuotaUse, Shortage},
    },
    replica::room::Room,
    service::cache::coherence::{lease::NoRoom, now, reserve::Reserve},
};

/// Percent of the node's memory that the patches of a shard may take. It is small, because only a write of a string frees them.
const PATCH_PERCENT: u64 = 1;
/// The same on a node whose limit is unknown.
const PATCH_BYTES_WITHOUT_LIMIT: u64 = 16 << 20;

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
    fn victims(&mut self, memory: &Memory, namespace: NamespaceId) -> Vec<(CacheKey, Version)> {
        // The setting may have changed since the last tick.
        let lru = self.lrus.get_mut(&namespace);
        let Some(lru) = lru.filter(|_| memory.evicts(namespace)) else {
            return Vec::new();
        };
        let growth = self.ledgers.get(&namespace).map_or(0, Ledger::growth);
        lru.victims(memory, growth)
    }

    fn lru(&mut self, memory: &Memory, namespace: NamespaceId) -> Option<&mut Lru> {
        memory.evicts(namespace).then(|| {
            let lru = self.lrus.entry(namespace);
            lru.or_insert_with(|| Lru::new(namespace))
        })
    }
}

impl ShardHome {
    /// Runs `decide`, and evicts the values that it returns.
    fn evict(
        self: &Arc<Self>,
        decide: impl FnOnce(&mut State, &Memory) -> Vec<(CacheKey, Version)>,
    ) {
        let decided = self.limits.0.lock().as_mut().and_then(|state| {
            let victims = self.memory(|memory| decide(state, memory))?;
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
        self.evict(|state, memory| {
            state.ledgers.retain(|_, ledger| {
                ledger.expire(now());
                !ledger.is_empty()
            });
            state.lrus.retain(|namespace, _| memory.evicts(*namespace));
            let mut victims = Vec::new();
            for namespace in memory.evicting() {
                if let Some(lru) = state.lru(memory, namespace) {
                    let pressure = self.pressure(namespace);
                    // A small namespace evicts only for its quota, which ends no shortage of the node.
                    if pressure == Pressure::Short && !self.is_small(namespace, None) {
                        self.node_memory().note_eviction();
                    }
                    lru.set_pressure(memory, pressure);
                    lru.shrink(memory);
                }
                victims.extend(state.victims(memory, namespace));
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
        self.evict(|state, memory| {
            let lru = state.lrus.get_mut(&namespace);
            if lru.is_some_and(|lru| lru.applied(memory, key)) {
                EVICTED_KEYS.fetch_add(1, Ordering::Relaxed);
            }
            state.victims(memory, namespace)
        });
    }

    /// False if this node has no memory for copies of so many bytes. One short command could otherwise end every replica.
    #[must_use]
    pub fn admit_copies(&self, bytes: u64) -> bool {
        bytes == 0 || self.replica.node_memory().claim(bytes)
    }

    /// Reserves memory for the log entry of a program that has stored so many bytes.
    ///
    /// # Errors
    /// If the entry is large, and does not fit.
    pub fn reserve_entry(&self, bytes: usize) -> Result<Option<MemoryReservation>, Shortage> {
        self.replica.reserve_entry(bytes)
    }

    /// This node's memory.
    #[must_use]
    pub fn node_memory(&self) -> &crate::process::memory::Memory {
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
        let most = match self.node_memory().limit() {
            _ if self.saves_memory() => return 0,
            0 => PATCH_BYTES_WITHOUT_LIMIT,
            limit => limit / 100 * PATCH_PERCENT,
        };
        most.saturating_sub(self.memory(Memory::patch_bytes).unwrap_or(most))
    }

    /// Bytes by which this shard's stored replies may grow.
    #[must_use]
    pub fn reply_room(&self) -> usize {
        let most = usize::try_from(self.node_memory().room_for_replies()).unwrap_or(usize::MAX);
        most.saturating_sub(self.memory(Memory::reply_bytes).unwrap_or(most))
    }

    /// True if a namespace takes so little memory that it may grow while others may not.
    fn is_small(&self, namespace: NamespaceId, tenant: Option<&str>) -> bool {
        let (memory, user) = (self.replica.node_memory(), MemoryUser::Namespace(namespace));
        self.replica.room().spares(memory, user, tenant)
    }

    pub(super) fn pressure(&self, namespace: NamespaceId) -> Pressure {
        let memory = self.replica.node_memory();
        let of_node = match self.no_room() {
            _ if self.is_small(namespace, None) => Pressure::None,
            Some(NoRoom::Memory) => Pressure::Short,
            // A home needs more than other replicas, so it can be short alone.
            _ if memory.is_short() => Pressure::Short,
            _ if memory.demands_eviction() => Pressure::Scarce,
            Some(NoRoom::Disk) | None => Pressure::None,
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

    /// Why a namespace must not store more. One that makes up for its writes by evicting needs no memory.
    #[must_use]
    pub fn no_room_for(&self, namespace: NamespaceId, tenant: Option<&str>) -> Option<NoRoom> {
        let has_memory = || {
            let is_short = self.replica.room() == Room::MemoryShort;
            self.is_small(namespace, tenant)
                || (self.evicts_for_memory(namespace, is_short)
                    && !self.replica.node_memory().is_exhausted())
        };
        self.no_room()
            .filter(|why| *why != NoRoom::Memory || !has_memory())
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
        let makes_room = |memory: &Memory| {
            let lru = state.as_mut()?.lru(memory, namespace)?;
            // Memory may have become short since the last tick.
            lru.set_pressure(memory, Pressure::Short);
            Some(lru.makes_room(memory, least))
        };
        self.memory(makes_room) == Some(Some(true))
    }

    /// Those of these namespaces whose agents are to store nothing: they are at their limit, or they are refused for
    /// their memory. An agent can tell by itself whether a quota stops one that does not evict.
    pub(super) fn full(&self, namespaces: &[NamespaceId]) -> HashSet<NamespaceId> {
        let is_full = |namespace: &NamespaceId| {
            let read = |memory: &Memory| (memory.evicts(*namespace), memory.is_full(*namespace));
            let no_room = self.no_room_for(*namespace, None);
            match self.memory(read).unwrap_or_default() {
                (true, _) => no_room.is_some() || self.quota_stopping(*namespace, None).is_some(),
                (false, is_full) => is_full || no_room == Some(NoRoom::Memory),
            }
        };
        namespaces.iter().copied().filter(is_full).collect()
    }

    /// True if a write that is no plain addition may take so many more bytes, although memory is short.
    #[must_use]
    pub fn has_reserve(&self, reserve: Reserve, bytes: u64) -> bool {
        self.replica.room() == Room::MemoryShort
            && reserve.covers(self.replica.node_memory(), bytes)
    }

    /// An agent has used keys, in this order.
    pub fn used(self: &Arc<Self>, keys: impl Iterator<Item = CacheKey>) {
        self.evict(|state, memory| {
            for key in keys {
                if let Some(lru) = state.lru(memory, key.namespace()) {
                    lru.used(memory, &key);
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
        self.evict(|state, memory| {
            let capped = state.lrus.get(&namespace).and_then(|lru| lru.limit(memory));
            if let Some(mut limit) = capped.or_else(|| memory.limit(namespace)) {
                // A value may be larger than a namespace was when its size was capped.
                let own = memory.limit(namespace).map_or(0, |it| it.max_bytes);
                limit.max_bytes = limit.max_bytes.max(report.needed.min(own));
                let ledger = state.ledgers.entry(namespace).or_default();
                credit = ledger.grant(now(), agent, report, limit);
                if let Some(free) = credit.free.filter(|free| report.wanted > *free) {
                    // Expired values refuse no write: it waits for their deletion.
                    let expired = memory.expired_bytes(namespace, time);
                    credit.free = expired.map(|expired| free + expired);
                }
            } else if memory.is_gone(namespace) {
                // Their writers hear of the deletion like all others.
                credit.granted = report.wanted;
            }
            state.lru(memory, namespace);
            state.victims(memory, namespace)
        });
        credit
    }
}
