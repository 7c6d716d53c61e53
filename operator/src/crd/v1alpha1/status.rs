//! The status of a cluster.
//!
//! Invariant: every condition carries the generation that it describes, and its
//! `lastTransitionTime` changes only when its status does.

use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the operator observes and does.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SyncClusterStatus {
    /// The generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// What the operator is doing, in one word: the reason of the condition `Progressing`, or `Running`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub phase: String,
    /// `Ready`, `Available`, `Progressing`, `Degraded`, `QuorumHealthy`, `DataBalanced`, `StorageReady` and `FaultTolerant`.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The number of pods that should exist right now; while the cluster is being scaled it lies between
    /// the old and the new number of nodes.
    #[serde(default)]
    pub current_nodes: u32,
    /// Nodes that serve.
    #[serde(default)]
    pub ready_nodes: u32,
    /// The nodes, by their own report, in the order of their names.
    #[serde(default)]
    pub nodes: Vec<NodeReport>,
    /// Numbers of shards.
    #[serde(default)]
    pub shards: ShardSummary,
    /// The label selector of the pods.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub selector: String,
    /// Where clients connect: `host:port`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub endpoint: String,
    /// The image that most nodes run.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub current_image: String,
    /// Which formats the nodes write. Only an image that supports this version is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_version: Option<u32>,
    /// What the cluster version could be raised to now; absent if there is nothing to raise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub available_cluster_version: Option<u32>,
    /// Changes with each step of a new certificate authority, so that the Secrets of users follow.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub trust_revision: String,
}

/// One of the conditions of a cluster.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// The kind of condition.
    #[serde(rename = "type")]
    pub kind: ConditionKind,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// The reason, as one word that stays the same in later versions.
    pub reason: String,
    /// An explanation for people, with what to do about it.
    pub message: String,
    /// The generation of the spec that it describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// When the status last changed.
    pub last_transition_time: Time,
}

impl Condition {
    /// A condition that keeps its time if its status is as `before`.
    #[must_use]
    pub fn after(
        before: &[Self],
        kind: ConditionKind,
        is_true: bool,
        reason: &str,
        message: &str,
        generation: Option<i64>,
    ) -> Self {
        let status = if is_true { "True" } else { "False" };
        let same = before
            .iter()
            .find(|was| was.kind == kind && was.status == status);
        let since = same.map(|was| was.last_transition_time.clone());
        Self {
            kind,
            status: status.to_owned(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            observed_generation: generation,
            last_transition_time: since.unwrap_or_else(|| Time(Timestamp::now())),
        }
    }
}

impl SyncClusterStatus {
    /// The condition `FaultTolerant`, if it is false.
    #[must_use]
    pub fn fault_warning(&self) -> Option<&Condition> {
        let mut conditions = self.conditions.iter();
        conditions
            .find(|found| found.kind == ConditionKind::FaultTolerant && found.status == "False")
    }

    /// Whether the condition `Available` is true.
    #[must_use]
    pub fn is_available(&self) -> bool {
        let mut conditions = self.conditions.iter();
        conditions.any(|found| found.kind == ConditionKind::Available && found.status == "True")
    }
}

/// What conditions there are.
#[derive(
    Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord,
)]
pub enum ConditionKind {
    /// Every shard has a leader, so that every lock can be taken.
    Available,
    /// The cluster is moving towards its spec.
    Progressing,
    /// Something is wrong, although the cluster may serve.
    Degraded,
    /// Every shard has a majority of its replicas.
    QuorumHealthy,
    /// Every shard has all its replicas where they belong.
    DataBalanced,
    /// Every volume has the requested size.
    StorageReady,
    /// The cluster serves, is as its spec says, and nothing is wrong.
    Ready,
    /// Every shard keeps its majority if any one machine or zone fails.
    FaultTolerant,
}

/// A node of the cluster.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct NodeReport {
    /// The name of its pod.
    pub name: String,
    /// Its id in the cluster; it gets another one if its volume is lost.
    pub id: u64,
    /// Whether it answers and serves.
    pub ready: bool,
    /// `Active`, `Draining` or `Lost`.
    pub lifecycle: String,
    /// The version of its program.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// Shards that it leads.
    pub shards_led: u32,
    /// Replicas that it holds.
    pub shards_held: u32,
    /// By how many log entries its slowest replica lags behind the leader, in steps: 0, 10, 100, ...
    pub lag: u64,
    /// Its failure domain.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// What it reports to be wrong with it; absent if it is healthy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<NodeProblem>,
}

/// Something that is wrong with a node.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct NodeProblem {
    /// `DiskSlow`, `DiskStalled`, `DiskLow`, `MemoryLow`, `Damage`, `PeerUnreachable` or `Unknown`.
    pub reason: String,
    /// The cause and the remedy. Its numbers are from when the problem began.
    pub message: String,
}

/// Numbers of shards.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ShardSummary {
    /// All shards, including the one for the cluster's own tables.
    pub total: u32,
    /// Shards with fewer healthy replicas than they should have.
    pub under_replicated: u32,
    /// Shards without a leader, which cannot serve.
    pub leaderless: u32,
}
