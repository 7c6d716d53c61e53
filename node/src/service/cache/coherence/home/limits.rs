//! Holds namespaces to their limits: grants agents credit, and evicts the least recently used keys.
//!
//! Invariants: what is kept here belongs to one term; the memory is read under this lock, so that no grant goes by an
//! older state than the one before; and the home takes its steps outside of it.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use lockstep_model::cache::{
    Memory,
    home::HomeEvent,
    id::{AgentId, CacheKey, NamespaceId, Term, Version},
    lru::Lru,
    quota::{Credit, Ledger, Report},
};
use parking_lot::Mutex;

use super::ShardHome;
use crate::{replica::room::Room, service::cache::coherence::now};

/// Keys that the homes on this node have evicted, since the start.
pub static EVICTED_KEYS: AtomicU64 = AtomicU64::new(0);

/// Of one home.
#[derive(Default)]
pub(super) struct Limits(Mutex<Option<State>>);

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
        let wanted = self.ledgers.get(&namespace).map_or(0, Ledger::wanted);
        lru.victims(memory, wanted)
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
                    lru.set_pressure(memory, self.replica.node_memory().demands_eviction());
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

    /// True if new hashes are to stay on disk.
    #[must_use]
    pub fn saves_memory(&self) -> bool {
        self.replica.node_memory().is_tight()
    }

    /// True if a namespace makes up for what it stores by evicting, so that it may be written while memory is short.
    #[must_use]
    pub fn evicts_for_memory(&self, namespace: NamespaceId) -> bool {
        let is_capped = |state: &State| state.lrus.get(&namespace).is_some_and(Lru::is_capped);
        self.replica.room() == Room::MemoryShort
            && self.limits.0.lock().as_ref().is_some_and(is_capped)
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
