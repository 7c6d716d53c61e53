//! How much memory each [tenant](crate::tenant) may take: a table of the meta shard.
//!
//! Invariants: only leaders go by a quota, before a command enters a log, so no shard's state depends on one. A change
//! that is repeated, or refused, changes nothing.

use std::collections::BTreeMap;

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, count_within, fields, tagged},
    types::name::Name,
};

/// Most quotas of a cluster: nodes tell each other the use of each, several times a second.
pub const MAX_QUOTAS: usize = 1_024;

/// What a tenant may take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    /// Memory of one copy of its data, in all shards together.
    pub memory_bytes: u64,
    /// Who alone may change it, such as a Kubernetes object; empty: anybody.
    pub manager: String,
}

/// The table, by tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas(pub BTreeMap<Name, Quota>);

/// A change of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaChange {
    /// Whose quota.
    pub tenant: Name,
    /// None deletes the quota.
    pub memory_bytes: Option<u64>,
    /// Who asks. A manager takes over a quota that has none.
    pub manager: String,
}

/// Why the table was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuotaRefusal {
    /// Something else manages the quota.
    #[error("the quota of tenant {tenant} is managed by {by}: change it there")]
    Managed {
        /// The tenant.
        tenant: Name,
        /// The quota's manager.
        by: String,
    },
    /// There is no room for another quota.
    #[error("the cluster has {MAX_QUOTAS} quotas, the maximum: delete some first")]
    Full,
}

impl Quotas {
    pub(super) fn apply(&mut self, change: QuotaChange) -> Result<(), QuotaRefusal> {
        let QuotaChange {
            tenant,
            memory_bytes,
            manager,
        } = change;
        let present = self.0.get(&tenant).map(|quota| &quota.manager);
        if let Some(by) = present.filter(|by| !by.is_empty() && **by != manager) {
            let by = by.clone();
            return Err(QuotaRefusal::Managed { tenant, by });
        }
        let Some(memory_bytes) = memory_bytes else {
            self.0.remove(&tenant);
            return Ok(());
        };
        if !self.0.contains_key(&tenant) && self.0.len() >= MAX_QUOTAS {
            return Err(QuotaRefusal::Full);
        }
        let quota = Quota {
            memory_bytes,
            manager,
        };
        self.0.insert(tenant, quota);
        Ok(())
    }

    /// Adds the quotas of a backup. Those of the new cluster stay, because an operator sets them before it restores.
    /// False if they do not fit.
    pub(super) fn import(&mut self, saved: Self) -> bool {
        let mut all = saved.0;
        all.extend(self.0.clone());
        let fits = all.len() <= MAX_QUOTAS;
        if fits {
            self.0 = all;
        }
        fits
    }
}

fields!(Quota {
    memory_bytes,
    manager
});
fields!(QuotaChange {
    tenant,
    memory_bytes,
    manager
});
fields!(Quotas(quotas: count_within("number of quotas", 0..=MAX_QUOTAS)));

tagged!(QuotaRefusal, "refusal of a quota", {
    1 => Managed { tenant, by },
    2 => Full,
});
