//! The order in which the keys of an evicting namespace were last used, at the home of one shard.
//!
//! Invariants: a key is evicted only when all that were used before it have been; one call does a bounded amount of
//! work.
//!
//! The order is not replicated, so reads cost no log entry. A new home begins with the order of the writes.

pub(super) mod order;

use std::collections::BTreeMap;

use self::order::Order;
use super::{
    CacheStore,
    id::{CacheKey, NamespaceId, Version},
    store::limit::Limit,
};

/// Stamps below this are log indexes, of keys that nobody has used under this home.
const FIRST_USE: u64 = 1 << 63;
/// Rows that one call scans: about a millisecond under the shard's lock.
const MAX_SCANNED: usize = 2_048;
/// Most evictions under way: each takes a recall and room in a log entry.
const MAX_LEAVING: usize = 1_024;
/// Least that a namespace may hold while memory is scarce, so that an empty one still works. In the smallest keys, that
/// takes about 2 MiB.
const MIN_CAP_BYTES: u64 = 256 << 10;

/// A namespace shrinks by at most one part in so many at a time: within the credit that its writers get above its limit.
const SHRINK_PARTS: u64 = 32;
/// While memory is short, a namespace may take one part in so many more than when that began: evictions lag behind writes.
const SLACK_PARTS: u64 = 8;

/// How little memory a shard's nodes have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pressure {
    /// There is enough.
    None,
    /// The namespace grows no further.
    Scarce,
    /// Its writes would be refused, so it evicts more than it stores.
    Short,
}

/// See the module.
#[derive(Debug)]
pub struct Lru {
    namespace: NamespaceId,
    order: Order,
    last_use: u64,
    /// Victims whose deletion is not applied yet, with their version and bytes.
    leaving: BTreeMap<CacheKey, (Version, u64)>,
    leaving_bytes: u64,
    /// Set while the memory is scanned for keys that are missing here: the last one seen.
    scan: Option<Cursor>,
    /// True once the first scan has ended.
    is_complete: bool,
    /// The last key that was checked for having lost its value unnoticed.
    pruned: Cursor,
    /// While memory is scarce: the size that the namespace had when that began, less what it has given up since.
    cap: Option<u64>,
    /// While memory is short: the memory that the namespace took when that began.
    first_memory: Option<u64>,
    /// Bytes that were written since it last shrank.
    written: u64,
}

/// None: at the beginning.
type Cursor = Option<CacheKey>;

impl Lru {
    /// Knows no key yet.
    #[must_use]
    pub fn new(namespace: NamespaceId) -> Self {
        Self {
            namespace,
            order: Order::new(namespace),
            last_use: FIRST_USE,
            leaving: BTreeMap::new(),
            leaving_bytes: 0,
            scan: Some(None),
            is_complete: false,
            pruned: None,
            cap: None,
            first_memory: None,
            written: 0,
        }
    }

    /// Caps the namespace, or lifts its cap.
    pub fn set_pressure(&mut self, store: &CacheStore, pressure: Pressure) {
        let size = || Some(store.limit(self.namespace)?.bytes.max(MIN_CAP_BYTES));
        self.cap = self
            .cap
            .or_else(size)
            .filter(|_| pressure != Pressure::None);
        let first = self.first_memory.or(Some(store.memory_of(self.namespace)));
        self.first_memory = first.filter(|_| pressure == Pressure::Short);
    }

    /// While memory is short, lowers the cap by what was written since the last call. A namespace that nobody writes
    /// keeps its keys.
    pub fn shrink(&mut self, store: &CacheStore) {
        let written = std::mem::take(&mut self.written);
        if let Some(first) = self.first_memory.filter(|_| written > 0)
            && let (Some(cap), Some(limit)) = (self.cap, store.limit(self.namespace))
        {
            let most = limit.bytes / SHRINK_PARTS;
            // Small keys have replaced large values, which counted for more than their memory.
            let has_grown = store.memory_of(self.namespace) > first;
            let step = if has_grown { most } else { most.min(written) };
            let lowered = cap.saturating_sub(step).max(limit.bytes - most);
            self.cap = Some(cap.min(lowered).max(MIN_CAP_BYTES));
        }
    }

    /// True while memory is short, and eviction makes up for what the namespace stores. It may always take `least` bytes
    /// of memory.
    #[must_use]
    pub fn makes_room(&self, store: &CacheStore, least: u64) -> bool {
        let most = |first: u64| least.max(first + first / SLACK_PARTS);
        self.first_memory
            .is_some_and(|first| store.memory_of(self.namespace) <= most(first))
    }

    /// The limit that the namespace is held to; none if it is gone.
    #[must_use]
    pub fn limit(&self, store: &CacheStore) -> Option<Limit> {
        let mut limit = store.limit(self.namespace)?;
        limit.max_bytes = limit.max_bytes.min(self.cap.unwrap_or(u64::MAX));
        Some(limit)
    }

    /// Somebody has used a key.
    pub fn used(&mut self, store: &CacheStore, key: &CacheKey) {
        let stays = !self.leaving.contains_key(key) && store.stored(key).is_some();
        self.last_use += u64::from(stays);
        self.order.set(key, stays.then_some(self.last_use));
    }

    /// A write or a deletion of a key was applied. True if it is a victim that is gone now.
    pub fn applied(&mut self, store: &CacheStore, key: &CacheKey) -> bool {
        let (stored, bytes) = store.stored(key).unzip();
        self.written += bytes.unwrap_or(0);
        // A scan may have found the value, and chosen it, before this is told of its write.
        let victim = self.leaving.get(key).copied();
        let victim = victim.filter(|(version, _)| Some(*version) != stored);
        if let Some((_, bytes)) = victim {
            self.leaving.remove(key);
            self.leaving_bytes -= bytes;
        }
        self.used(store, key);
        victim.is_some() && stored.is_none()
    }

    /// The values to delete next, so that the namespace fits after `growth` bytes, which may be negative.
    /// [`Self::applied`] has to follow for each.
    pub fn victims(&mut self, store: &CacheStore, growth: i64) -> Vec<(CacheKey, Version)> {
        let mut victims = Vec::new();
        let Some(limit) = self.limit(store) else {
            return victims;
        };
        let keep = limit
            .max_bytes
            .saturating_add_signed(growth.saturating_neg());
        let known = (self.order.len() + self.leaving.len()) as u64;
        // A restore adds keys behind the home's back, and expiry may remove some.
        if known + known / 16 < limit.keys {
            self.scan.get_or_insert(None);
        } else if known > 2 * limit.keys {
            self.prune(store);
        }
        if let Some(after) = self.scan.take() {
            self.scan = self.scan_on(store, after.as_ref()).map(Some);
            self.is_complete |= self.scan.is_none();
        }
        for _ in 0..MAX_SCANNED {
            let is_enough = limit.bytes.saturating_sub(self.leaving_bytes) <= keep;
            if is_enough || !self.is_complete || self.leaving.len() >= MAX_LEAVING {
                break;
            }
            let Some(key) = self.order.pop_oldest() else {
                break;
            };
            if let Some((version, bytes)) = store.stored(&key) {
                self.leaving.insert(key.clone(), (version, bytes));
                self.leaving_bytes += bytes;
                victims.push((key, version));
            }
        }
        victims
    }

    /// Adds the next keys of the memory. The last one seen; none at the end.
    fn scan_on(&mut self, store: &CacheStore, after: Option<&CacheKey>) -> Option<CacheKey> {
        let rows = store.written_after(self.namespace, after);
        for (seen, (key, written)) in (1..).zip(rows) {
            if let Some(index) = written
                && !self.order.contains(&key)
                && !self.leaving.contains_key(&key)
            {
                // What a later scan finds has only just come.
                self.last_use += 1;
                let stamp = if self.is_complete {
                    self.last_use
                } else {
                    index.0
                };
                self.order.set(&key, Some(stamp));
            }
            if seen == MAX_SCANNED {
                return Some(key);
            }
        }
        None
    }

    /// Drops the next keys that have no value any more.
    fn prune(&mut self, store: &CacheStore) {
        let keys = self.order.after(self.pruned.as_ref(), MAX_SCANNED);
        for key in keys.iter().filter(|key| store.stored(key).is_none()) {
            self.order.set(key, None);
        }
        self.pruned = keys.get(MAX_SCANNED - 1).cloned();
    }
}
