//! What the agent has to tell the home of one shard: the credit that it holds and wants, and the keys that were used.
//!
//! Invariant: the list of used keys is bounded; a use that finds no room in it is not reported.

use std::collections::BTreeMap;

use lockstep_model::cache::{
    id::{CacheKey, NamespaceId},
    quota::{Quota, Report},
};
use parking_lot::Mutex;

use super::now;

/// Most bytes of used keys in one report: over 100,000 short keys a second, and little beside a lease's renewal.
const MAX_USED_BYTES: usize = 128 << 10;
/// Bytes that a used key takes beside its name, about.
const KEY_BYTES: usize = 32;

/// See the module.
#[derive(Default)]
pub struct Reports {
    /// Of the limited namespaces that were written lately. Locked after a segment and its lease.
    pub quotas: Mutex<BTreeMap<NamespaceId, Quota>>,
    /// With their bytes.
    used: Mutex<(Vec<CacheKey>, usize)>,
}

impl Reports {
    /// Adds a used key. How many there are now; none if there is no room for it.
    pub fn add_used(&self, key: CacheKey) -> Option<usize> {
        let (keys, bytes) = &mut *self.used.lock();
        (*bytes < MAX_USED_BYTES).then(|| {
            *bytes += KEY_BYTES + key.name().len();
            keys.push(key);
            keys.len()
        })
    }

    /// The keys that were used since the last call.
    pub fn take_used(&self) -> Vec<CacheKey> {
        std::mem::take(&mut *self.used.lock()).0
    }

    /// True if a write waits for credit.
    pub fn is_urgent(&self) -> bool {
        self.quotas.lock().values().any(Quota::lacks_credit)
    }

    /// What to tell the home about credit now.
    pub fn credit(&self) -> Vec<(NamespaceId, Report)> {
        let mut quotas = self.quotas.lock();
        quotas.retain(|_, quota| !quota.is_idle());
        let reports = quotas.iter_mut();
        let reports = reports.map(|(namespace, quota)| (*namespace, quota.report(now())));
        reports.collect()
    }
}
