//! `SyncCluster`: what a user says about a cluster of Lockstep.
//!
//! Invariant: every field is documented with its unit, default and bounds, and what the schema can
//! check it checks. [`crate::controllers::cluster::validate`] checks everything once more, because an old API
//! server or a stale definition may not.

#![expect(
    clippy::duplicated_attributes,
    reason = "each printer column has a type"
)]
#![expect(
    unreachable_pub,
    reason = "the derived schemas are of copies of these types within functions"
)]

mod auth;
mod backup;
mod backup_record;
mod cache;
mod external;
mod jobs;
mod message_schedule;
mod network;
mod queue;
mod quota;
mod restore;
mod separation;
mod services;
mod sqs;
mod status;
mod storage;
mod store;
mod tls;
mod topic;
mod tuning;
mod upkeep;
mod user;

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{Affinity, LocalObjectReference, Toleration, TopologySpreadConstraint},
    apimachinery::pkg::{apis::meta::v1::LabelSelector, util::intstr::IntOrString},
};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use auth::{Auth, Encryption, Oidc, ServiceAccountTokens};
pub use backup::{
    BackupPhase, BackupStatus, Retention, ScheduleStatus, SyncBackup, SyncBackupSchedule,
    SyncBackupScheduleSpec, SyncBackupSpec,
};
pub(crate) use backup_record::BackupRecord;
pub use cache::{Backing, Eviction, RedisBacking, SyncCache, SyncCacheSpec, WritePolicy};
pub use external::{ClusterRef, DeletionPolicy, Disposal, ExternalStatus, LocalRef};
pub use jobs::{JobResources, Jobs};
pub use message_schedule::{ScheduledMessage, SyncSchedule, SyncScheduleSpec};
pub use network::{ClientService, NetworkPolicySpec, ServiceKind, TrafficPolicy};
pub use queue::{DeadLetter, Limits, Ordering, Overflow, Retry, SyncQueue, SyncQueueSpec};
pub use quota::TenantQuota;
pub use restore::{RestoreName, RestorePhase, RestoreStatus, SyncRestore, SyncRestoreSpec};
pub use separation::Separation;
pub use services::{CacheDefaults, CacheService, Protocols, QueueService, Services};
pub use sqs::{DeduplicationScope, FifoThroughputLimit, SqsAttributes};
pub use status::{
    Condition, ConditionKind, NodeProblem, NodeReport, ShardSummary, SyncClusterStatus,
};
pub use storage::{ReclaimPolicy, Storage};
pub use store::{
    AzureContainer, Bootstrap, Bucket, GcsBucket, Latest, Proxy, Recovery, Source, Store,
    StoreVolume,
};
pub use tls::{ClientPorts, IssuerRef, MAX_HOSTS, Tls, TlsMode};
pub use topic::{Subscription, SyncTopic, SyncTopicSpec};
pub use tuning::{Log, LogFormat, Raft};
pub use upkeep::{Autogrow, Rollout, Upgrade};
pub use user::{
    AccountRef, Authentication, Permission, Proof, SecretKeyRef, Service, SyncUser, SyncUserSpec,
    TokenSpec, Verb,
};

/// Most nodes of a cluster: protects against typing mistakes.
pub const MAX_NODES: u32 = 99;
/// Most data shards; the nodes have the same bound.
pub const MAX_SHARDS: u32 = 1_024;

/// A Lockstep cluster: distributed locks that stay safe when machines fail.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "lockstep.dev",
    version = "v1alpha1",
    kind = "SyncCluster",
    plural = "syncclusters",
    shortname = "sync",
    category = "all",
    namespaced,
    status = "SyncClusterStatus",
    derive = "PartialEq",
    doc = "A Lockstep cluster, reconciled by the operator.",
    scale(
        spec_replicas_path = ".spec.nodes",
        status_replicas_path = ".status.currentNodes",
        label_selector_path = ".status.selector"
    ),
    printcolumn(
        name = "Nodes",
        type_ = "integer",
        json_path = ".spec.nodes",
        description = "Desired nodes"
    ),
    printcolumn(
        name = "Ready",
        type_ = "integer",
        json_path = ".status.readyNodes",
        description = "Nodes that serve"
    ),
    printcolumn(
        name = "Shards",
        type_ = "integer",
        json_path = ".status.shards.total",
        description = "Shards, the one of the cluster's own tables included"
    ),
    printcolumn(
        name = "Leaderless",
        type_ = "integer",
        json_path = ".status.shards.leaderless",
        description = "Shards that serve nobody"
    ),
    printcolumn(
        name = "Image",
        type_ = "string",
        json_path = ".status.currentImage",
        description = "The image of the nodes"
    ),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.phase",
        description = "What the operator is doing"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[x_kube(
    validation = Rule::new("self.nodes >= self.replicationFactor")
        .message("nodes must be at least replicationFactor; a cluster of one node needs replicationFactor: 1")
)]
#[serde(rename_all = "camelCase")]
pub struct SyncClusterSpec {
    /// How many nodes the cluster has: at least `replicationFactor`, at most 99. Default 3. `kubectl scale`
    /// sets it too. When you lower it, the highest ordinals are emptied one after another, and their
    /// volumes are deleted once they have left the cluster.
    #[serde(default = "default::nodes")]
    #[schemars(range(min = 1, max = 99))]
    pub nodes: u32,
    /// The image of the nodes. Default: the one that the operator was installed with; an upgrade of the
    /// operator then rolls the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// When to pull the image. Default `IfNotPresent`.
    #[serde(default)]
    pub image_pull_policy: ImagePullPolicy,
    /// Secrets with credentials for the image's registry. Default: the names in the chart's `imagePullSecrets`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// Data shards, each a Raft group: 1 to 1,024, default 8. Cannot be changed later.
    #[serde(default = "default::shards")]
    #[schemars(range(min = 1, max = 1024))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("shards are fixed when the cluster is created"))]
    pub shards: u32,
    /// How many of the data shards keep locks and sessions. Default 1, which is fastest until locks keep one node
    /// busy. Cannot be set, changed or removed later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1024))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("lockShards is fixed when the cluster is created"))]
    pub lock_shards: Option<u32>,
    /// Replicas of each shard: 1, 3 (default) or 5. A shard survives as long as more than half of its
    /// replicas do. Cannot be changed later.
    #[serde(default = "default::replication_factor")]
    #[schemars(range(min = 1, max = 5))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("replicationFactor is fixed when the cluster is created"))]
    #[x_kube(validation = Rule::new("self in [1, 3, 5]").message("replicationFactor must be 1, 3 or 5"))]
    pub replication_factor: u32,
    /// Each node's volume.
    #[serde(default)]
    pub storage: Storage,
    /// Defaults and limits of queues. A change restarts the nodes, one at a time.
    #[serde(default)]
    pub queue: QueueService,
    /// Size and defaults of the cache. A change restarts the nodes, one at a time.
    #[serde(default)]
    pub cache: CacheService,
    /// Protocols of other systems that the nodes serve, with the same TLS, users and network policy as the client
    /// port. A change restarts the nodes, one at a time. Default none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocols: Option<Protocols>,
    /// Timing and size of the Raft groups.
    #[serde(default)]
    pub raft: Raft,
    /// What the nodes log.
    #[serde(default)]
    pub log: Log,
    /// Processor and memory of each node. Default: a request of 250m, and 1Gi as request and limit. A cluster that was
    /// founded before 0.5.0 requests 512Mi, and has no limit.
    #[serde(default)]
    pub resources: Resources,
    /// The pods that save, restore and delete this cluster's backups. A change applies to new Jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jobs: Option<Jobs>,
    /// How strictly pods are kept apart. `Preferred` (default): they share a zone or a machine only if they have to.
    /// `Machines`: a pod stays pending rather than share a machine. `Zones`: the same, and pods must also be spread evenly
    /// over at least three zones. A change restarts the nodes.
    #[serde(default)]
    pub separation: Separation,
    /// Where pods may run, in addition to what `separation` asks for. Default: anywhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,
    /// How pods are spread, in addition to what `separation` asks for. Default: over zones as evenly as possible, but never at the cost of a start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,
    /// Taints that the pods tolerate. Default none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Toleration>,
    /// The priority class of the pods. Default: the Kubernetes cluster's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,
    /// The pods' service account.
    #[serde(default)]
    pub service_account: Account,
    /// Merged into the pods' template: objects by field, lists of named items (containers, volumes,
    /// environment) by name, mounts by path; everything else is replaced. You cannot change what the
    /// operator relies on: the selector labels, and the name, ports, data mount and preset environment of
    /// the container `lockstep`. Fields that pods do not have are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "any_object")]
    pub pod_template: Option<serde_json::Map<String, serde_json::Value>>,
    /// The service that clients connect to.
    #[serde(default)]
    pub service: ClientService,
    /// `Running` (default); `Paused`: the operator only updates the status; `Stopped`: no pods, but all
    /// volumes stay.
    #[serde(default)]
    pub state: DesiredState,
    /// How long a machine may be away (its Node object gone, unreachable or not ready) before its node is
    /// declared lost and rebuilt on an empty volume, such as `30s`, `5m` (default) or `1h30m`. `"0"`: never.
    /// The time counts from when the running operator first noticed. A node is replaced only if every shard
    /// keeps a majority without it.
    #[serde(default = "default::replace_lost_nodes_after")]
    #[schemars(regex(pattern = r"^(0|([0-9]{1,6}(s|m|h))+)$"))]
    pub replace_lost_nodes_after: String,
    /// Planned work on machines.
    #[serde(default)]
    pub maintenance: Maintenance,
    /// Monitoring by Prometheus.
    #[serde(default)]
    pub monitoring: Monitoring,
    /// Who may connect.
    #[serde(default)]
    pub network_policy: NetworkPolicySpec,
    /// Certificates for nodes and clients. Default: as the cluster was created; a new one has TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    /// How callers prove who they are. Default: with TLS, by a certificate or a token. A change restarts the nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<Auth>,
    /// Encrypts the values on the nodes' volumes. Cannot be added or removed later. Default: not encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// Other namespaces whose queues, caches and users may refer to this cluster; `{}` selects all. Each gets only the
    /// names that begin with its own name and a dot. Default none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowed_namespaces: Option<LabelSelector>,
    /// Memory quotas of tenants: at most 1,024, each tenant once. Beyond its quota, a tenant's new messages and keys are
    /// refused. A change restarts no node. Default none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1024))]
    pub quotas: Vec<TenantQuota>,
    /// What a new cluster starts from. A cluster that has volumes already ignores it. Default: it starts empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<Bootstrap>,
    /// The pace of a roll.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// How the cluster moves to another release. Default: a roll, after which the cluster version is raised.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<Upgrade>,
    /// While `true`, Kubernetes 1.30 and later refuses to delete this object, unless its namespace is deleted. Default
    /// `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_protection: Option<bool>,
    /// Labels for the pods, the volume claims and all objects that the cluster owns. A change restarts the nodes.
    /// Default none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub inherited_labels: BTreeMap<String, String>,
}

impl SyncClusterSpec {
    /// What its queues, caches and users depend on.
    #[must_use]
    pub fn services(&self) -> Services {
        Services {
            queue: self.queue.clone(),
            cache: self.cache.clone(),
            protocols: self.protocols,
            tls: self.tls.clone(),
            auth: self.auth.clone(),
            allowed_namespaces: self.allowed_namespaces.clone(),
        }
    }
}

/// When to pull an image.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ImagePullPolicy {
    /// Before every start.
    Always,
    /// If the machine does not have it.
    #[default]
    IfNotPresent,
    /// Never: it must be there.
    Never,
}

impl ImagePullPolicy {
    /// As Kubernetes spells it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Always => "Always",
            Self::IfNotPresent => "IfNotPresent",
            Self::Never => "Never",
        }
    }
}

/// Processor and memory of each node.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
pub struct Resources {
    /// Requested amounts by resource, such as `cpu: 250m` and `memory: 512Mi` (default). These two amounts are fitted to
    /// the limits and to the namespace's LimitRanges. With the default memory limit, this default requests all of it.
    #[serde(default = "default::requests")]
    #[schemars(schema_with = "amounts")]
    pub requests: BTreeMap<String, IntOrString>,
    /// Limits by resource. Default for `memory`: that of the namespace's LimitRanges, or else `1Gi` or a higher request;
    /// none in a cluster that was founded before 0.5.0.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "amounts")]
    pub limits: BTreeMap<String, IntOrString>,
}

impl Default for Resources {
    fn default() -> Self {
        Self {
            requests: default::requests(),
            limits: BTreeMap::new(),
        }
    }
}

/// The pods' service account.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// Its annotations, for example for a cloud's workload identity. Default none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// Planned work on machines.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Maintenance {
    /// While `true`, no machine is given up, however long it is away. Everything else goes on, a replacement that has
    /// begun too. Default `false`.
    #[serde(default)]
    pub in_progress: bool,
}

/// Whether a cluster runs.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DesiredState {
    /// It runs, and the operator keeps it as specified.
    #[default]
    Running,
    /// It runs, and the operator changes nothing.
    Paused,
    /// It has no pods; its volumes are kept.
    Stopped,
}

/// Monitoring by Prometheus.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Monitoring {
    /// Creates a `PodMonitor` for the Prometheus operator, if the API server knows that kind. Default
    /// `false`.
    #[serde(default)]
    pub pod_monitor: bool,
    /// Labels of the `PodMonitor`, by which Prometheus selects it. Default none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

/// Amounts by name, without the `anyOf` that Kubernetes 1.20 cannot publish in a map.
fn amounts(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({
        "type": "object",
        "additionalProperties": {"x-kubernetes-int-or-string": true},
    })
}

/// A schema for what only the pods' own schema can check.
fn any_object(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({
        "type": "object",
        "x-kubernetes-preserve-unknown-fields": true,
    })
}

/// What a field is that is not given.
mod default {
    use std::collections::BTreeMap;

    use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

    pub(super) const fn nodes() -> u32 {
        3
    }
    pub(super) const fn shards() -> u32 {
        8
    }
    pub(super) const fn replication_factor() -> u32 {
        3
    }
    pub(super) fn size() -> String {
        "10Gi".to_owned()
    }
    pub(super) const fn election_timeout_ms() -> u32 {
        1_500
    }
    pub(super) const fn heartbeat_ms() -> u32 {
        250
    }
    pub(super) const fn snapshot_entries() -> u32 {
        20_000
    }
    pub(super) fn log_filter() -> String {
        "info,openraft=warn".to_owned()
    }
    pub(super) fn replace_lost_nodes_after() -> String {
        "5m".to_owned()
    }
    pub(super) fn requests() -> BTreeMap<String, IntOrString> {
        [("cpu", "250m"), ("memory", "512Mi")]
            .map(|(name, amount)| (name.to_owned(), IntOrString::String(amount.to_owned())))
            .into()
    }
}

#[cfg(test)]
mod tests;
