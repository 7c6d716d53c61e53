//! How a `SyncCluster` is rolled and upgraded, and how its volumes grow.
//!
//! Invariant: no setting here lets a shard lose its majority.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The pace of a roll.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    /// How long a restarted pod must serve before the next one restarts, such as `2m`. Default: until it has caught up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9]{1,6}(s|m|h))+$"))]
    pub delay: Option<String>,
    /// Do not wait for lagging replicas, for leaders to spread, or for all nodes to reach each other: for a roll that
    /// cures just that. Every shard must still have a majority without the pod. Default `false`.
    #[serde(default)]
    pub skip_checks: bool,
}

/// How the cluster moves to another release.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Upgrade {
    /// While `true`, the operator does not raise the cluster version after a roll: the previous image can come back, and
    /// features that need the new version stay off. Default `false`.
    #[serde(default)]
    pub hold_cluster_version: bool,
    /// Lets the operator stop all pods at once if the new image cannot serve together with the old one. The cluster is
    /// down until they have restarted, and cannot be rolled back afterwards. Default `false`.
    #[serde(default)]
    pub allow_full_stop: bool,
}

/// How far volumes grow by themselves.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Autogrow {
    /// The largest size, such as `100Gi`.
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$"))]
    pub limit: String,
}
