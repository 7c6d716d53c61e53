//! `SyncCache`: what a user says about a namespace of a cluster's cache.
//!
//! Invariant: as of [`super::SyncCluster`]: every field is documented with its unit, default and bounds, and
//! [`crate::controllers::cache::definition`] checks everything once more.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterRef, DeletionPolicy, ExternalStatus};

/// A namespace of keys in the cache of a Lockstep cluster.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "lockstep.dev",
    version = "v1alpha1",
    kind = "SyncCache",
    plural = "synccaches",
    shortname = "syncc",
    namespaced,
    status = "ExternalStatus",
    derive = "PartialEq",
    doc = "A namespace of keys in the cache of a Lockstep cluster, kept by the operator as `spec` says.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.clusterRef.name",
        description = "The cluster that has it"
    ),
    printcolumn(
        name = "Cache",
        type_ = "string",
        json_path = ".status.name",
        description = "Its name in the cluster"
    ),
    printcolumn(
        name = "Policy",
        type_ = "string",
        json_path = ".spec.writePolicy",
        description = "When a write is acknowledged, unless left to the cluster"
    ),
    printcolumn(
        name = "Available",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Available\")].status",
        description = "Whether it is as its spec says"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Available\")].reason",
        description = "Why, or why not"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[serde(rename_all = "camelCase")]
pub struct SyncCacheSpec {
    /// The cluster that has the cache. Fixed for ever.
    #[x_kube(validation = Rule::new("self == oldSelf").message("clusterRef is fixed when the cache is created"))]
    pub cluster_ref: ClusterRef,
    /// The name of the namespace of keys in the cluster, 1 to 255 bytes. Default: the name of this object. Fixed for
    /// ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub cache_name: Option<String>,
    /// Who writes, and when a write is acknowledged. `WriteBack`: by the node that owns the key, once a
    /// majority has it on disk. `WriteBackLocal`: by that node, at once; what it has not committed within
    /// `writeBackDelayMs` is lost if it dies. `WriteThrough`: by the leader of the key's shard, once a majority has it on
    /// disk. Default: the cluster's `spec.cache.defaults.writePolicy`, or `WriteBack`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "WritePolicy")]
    pub write_policy: Option<WritePolicy>,
    /// With `WriteBackLocal`: within how many milliseconds a write is committed. 1 to 10,000, default 100.
    #[serde(default = "default::write_back_delay_ms")]
    #[schemars(range(min = 1, max = 10000))]
    pub write_back_delay_ms: u32,
    /// TTL of values that are written without one, such as `1h`: up to a year, `8760h`. Default: for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9]{1,6}(s|m|h))+$"))]
    pub default_ttl: Option<String>,
    /// The largest value, such as `64Ki`: at most `16Mi`, and by default `1Mi`, or `16Mi` for a Redis database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?(Ki|Mi|k|M)?$"))]
    pub max_value_size: Option<String>,
    /// Maximum bytes of keys and values per shard, such as `256Mi`. Default: as many as there is room for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|k|M|G|T)?$"))]
    pub max_size_per_shard: Option<String>,
    /// What happens to a write at `maxSizePerShard`. `None` (default): it is refused. `LRU`: the least recently used
    /// keys are deleted to make room; needs `maxSizePerShard`, and not with `backing`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Eviction")]
    pub eviction: Option<Eviction>,
    /// Whether clients may keep values in their own memory. With `false`, no client can delay a writer. Default `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub near_cache: Option<bool>,
    /// Keeps all keys in one shard, so that a transaction may have several. Cannot be changed later. Not with `backing`
    /// or `WriteBackLocal`. `false` spreads a new cache's keys. Default: `true` for `redis-N` and `NAMESPACE.redis-N`, else as the cluster chooses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub one_shard: Option<bool>,
    /// A store behind the cache. Cannot be added or removed later. Default: the cluster keeps all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backing: Option<Backing>,
    /// Refused unless the cluster has `spec.encryption`. Not with `backing`. Default `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require_encryption: Option<bool>,
    /// While `true`, the cluster refuses to delete the cache, whatever `deletionPolicy` says. Default: `false` for a new
    /// cache, else as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_protection: Option<bool>,
    /// What becomes of the keys when this object is deleted: `Retain` (default) keeps them, for a new object of the same
    /// name; `Delete` deletes them; `DeleteIfEmpty` waits until there are none, and a key that is written at that very
    /// moment is lost: stop writers first. Where the cluster or its namespace goes, nothing is waited for.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// A store behind a cache.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Backing {
    /// A Redis.
    pub redis: RedisBacking,
}

/// A Redis behind a cache.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct RedisBacking {
    /// A Secret with `url`, such as `redis://HOST:6379/0`, and if needed `password`, `ca.crt`, `tls.crt` and `tls.key`.
    /// It is read every hour, and whenever this object changes.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
}

/// Who writes, and when a write is acknowledged.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WritePolicy {
    /// By the key's owner, once a majority has it.
    #[default]
    WriteBack,
    /// By the key's owner, at once.
    WriteBackLocal,
    /// By the leader of the key's shard, once a majority has it.
    WriteThrough,
}

/// What happens to a write that would take a cache above its limit.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Eviction {
    /// It is refused.
    #[default]
    None,
    /// The least recently used keys are deleted.
    #[serde(rename = "LRU")]
    Lru,
}

/// What a field is that is not given.
mod default {
    pub(super) const fn write_back_delay_ms() -> u32 {
        100
    }
}
