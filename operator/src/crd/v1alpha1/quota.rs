//! The quotas of a `SyncCluster`'s tenants.
//!
//! Invariant: they are part of the cluster's spec, which no tenant can change.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How much memory a tenant may take.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
pub struct TenantQuota {
    /// The tenant's namespace. It has all queues, caches and locks whose names begin with this name and a dot.
    #[schemars(length(min = 1, max = 63))]
    pub tenant: String,
    /// Memory for one copy of its data, in all shards together, such as `256Mi`. At least `1Mi`.
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$"))]
    pub memory: String,
}
