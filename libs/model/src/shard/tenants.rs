//! Estimates how much of a shard's locks and sessions belongs to each [tenant](crate::tenant).
//!
//! Invariant: the estimate is no part of the replicated state, and no command depends on it.

use std::collections::BTreeMap;

use super::Shard;
use crate::types::tenant;

/// About so many rows are looked at. Counting each would slow down every acquisition, and a name such as `42.pdf` would
/// add a tenant with every lock.
const SAMPLES: usize = 1_024;

impl Shard {
    /// The tenants' parts of [`Self::lock_memory`], in bytes. A lock belongs to the tenant of its name, and a session to
    /// that of its owner. It walks all rows.
    #[must_use]
    pub fn lock_memory_by_tenant(&self) -> BTreeMap<String, u64> {
        let rows = (self.kernel.rows() + self.locks.rows()).max(1);
        let step = rows.div_ceil(SAMPLES);
        let sessions = self.kernel.sample_owners(step).filter_map(tenant::of_user);
        let locks = self.locks.sample_names(step).filter_map(tenant::of_name);
        let mut counts = BTreeMap::<&str, u64>::new();
        for tenant in sessions.chain(locks) {
            // A single row that happens to be sampled must not count for a whole step.
            let count = counts.entry(tenant).and_modify(|it| *it += step as u64);
            count.or_insert(1);
        }
        let row_bytes = self.lock_memory() / rows as u64;
        let sizes = counts.into_iter();
        let sizes = sizes.map(|(tenant, count)| (tenant.to_owned(), count * row_bytes));
        sizes.collect()
    }
}
