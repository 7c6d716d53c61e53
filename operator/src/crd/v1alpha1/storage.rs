//! The nodes' volumes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Autogrow, default};

/// Each node's volume.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// The size, such as `10Gi` (default). It can grow if the storage class allows it, but never shrink.
    #[serde(default = "default::size")]
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$"))]
    pub size: String,
    /// The storage class. Default: the Kubernetes cluster's default. Naming another one moves the data there,
    /// node by node, with one extra pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// What happens to the volumes and the CA when the `SyncCluster` is deleted: `Retain` (default) keeps them for a
    /// new one of the same name; `Delete` deletes them. Volumes of nodes that left the cluster in order are
    /// always deleted.
    #[serde(default)]
    pub reclaim_policy: ReclaimPolicy,
    /// Enlarges all volumes by half when one is over 80 % full; `size` is then only the least size. Default: off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autogrow: Option<Autogrow>,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            size: default::size(),
            storage_class_name: None,
            reclaim_policy: ReclaimPolicy::default(),
            autogrow: None,
        }
    }
}

/// What happens to volumes when their cluster is deleted.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReclaimPolicy {
    /// They are kept.
    #[default]
    Retain,
    /// They are deleted too.
    Delete,
}
