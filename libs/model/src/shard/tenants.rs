//! Estimates how much of a shard's locks and sessions belongs to each [tenant](crate::tenant).
//!
//! Invariant: the estimate is no part of the replicated state, and no command depends on it.

use std::collections::BTreeMap;

use super::Shard;
use crate::types::tenant;

/// About so many rows are sampled. Counting each would slow down every acquisition, and a name such as `42.pdf` would
/// add a tenant with every lock.
const SAMPLES: u64 = 1_024;

/// Samples rows in proportion to their bytes, so that a few large ones are neither missed nor multiplied.
#[derive(Default)]
struct Sampler<'a> {
    /// The bytes from one sample to the next.
    step: u64,
    /// The bytes of the small rows since the last sample.
    passed: u64,
    total: u64,
    sizes: BTreeMap<&'a str, u64>,
}

impl<'a> Sampler<'a> {
    fn add(&mut self, bytes: u64, tenant: impl FnOnce() -> Option<&'a str>) {
        self.total += bytes;
        if bytes < self.step {
            self.passed += bytes;
            let Some(rest) = self.passed.checked_sub(self.step) else {
                return;
            };
            self.passed = rest;
        }
        if let Some(tenant) = tenant() {
            // A single row that happens to be sampled must not count for a whole step.
            let size = self.sizes.entry(tenant);
            size.and_modify(|it| *it += bytes.max(self.step))
                .or_insert(bytes);
        }
    }
}

impl Shard {
    /// The tenants' parts of [`Self::lock_memory`], in bytes. A lock and its waiters belong to the tenant of its name, and
    /// a session to that of its owner. It walks all rows.
    #[must_use]
    pub fn lock_memory_by_tenant(&self) -> BTreeMap<String, u64> {
        let all = self.lock_memory();
        let mut sampler = Sampler {
            step: all / SAMPLES,
            ..Sampler::default()
        };
        for (owner, bytes) in self.kernel.memory_by_owner() {
            sampler.add(bytes, || tenant::of_user(owner?));
        }
        for (name, bytes) in self.locks.memory_by_name() {
            sampler.add(bytes, || tenant::of_lock(name.as_str()));
        }
        // The indexes are shared out in proportion.
        let total = u128::from(sampler.total.max(1));
        let scaled = |bytes: u64| (u128::from(bytes) * u128::from(all) / total) as u64;
        let sizes = sampler.sizes.into_iter();
        let sizes = sizes.map(|(tenant, bytes)| (tenant.to_owned(), scaled(bytes)));
        sizes.collect()
    }
}
