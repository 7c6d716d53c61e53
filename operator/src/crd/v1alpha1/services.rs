//! What a `SyncCluster` says about its queues and its cache.
//!
//! Invariant: the schema fills in nothing here, so that nodes are told only what a user has set.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Auth, Tls, WritePolicy};

/// The part of a cluster's spec that its queues, caches and users depend on.
#[derive(Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub struct Services {
    /// `spec.queue`.
    pub queue: QueueService,
    /// `spec.cache`.
    pub cache: CacheService,
    /// `spec.protocols`.
    pub protocols: Option<Protocols>,
    /// `spec.tls`.
    pub tls: Option<Tls>,
    /// `spec.auth`.
    pub auth: Option<Auth>,
    /// `spec.allowedNamespaces`.
    pub allowed_namespaces: Option<LabelSelector>,
}

/// The protocols that a cluster serves besides its own.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Protocols {
    /// Serves the queues to Amazon SQS clients on port 9324. Default `false`.
    #[serde(default)]
    pub sqs: bool,
    /// Serves the cache to Redis clients on port 6379. Default `false`.
    #[serde(default)]
    pub redis: bool,
}

/// Defaults and limits of a cluster's queues.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct QueueService {
    /// Partitions of a new queue: 1 to 1,024, default 4. Existing queues keep theirs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1024))]
    pub partitions: Option<u32>,
    /// How long a consumer may have a message before another one gets it: 1 second to 12 hours, default `30s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9]{1,6}(s|m|h))+$"))]
    pub visibility_timeout: Option<String>,
    /// How often a message is tried: 1 to 1,000, default 16.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1000))]
    pub max_deliveries: Option<u32>,
    /// The largest message, such as `64Ki`: at most `1Mi`, which is the default. No queue may ask for more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?(Ki|Mi|k|M)?$"))]
    pub max_message_size: Option<String>,
}

/// Size and defaults of a cluster's cache.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
pub struct CacheService {
    /// Memory for cached values on each node: `1Mi` to `16Ti`, default `256Mi`, rounded down to whole MiB. It must be
    /// less than `resources.limits.memory`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|k|M|G|T)?$"))]
    pub capacity: Option<String>,
    /// Settings of namespaces that do not have their own.
    #[serde(default)]
    pub defaults: CacheDefaults,
}

/// Settings of namespaces that do not have their own.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct CacheDefaults {
    /// `WriteBack` (default), `WriteBackLocal` or `WriteThrough`: see `synccache.spec.writePolicy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "WritePolicy")]
    pub write_policy: Option<WritePolicy>,
}
