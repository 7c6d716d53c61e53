//! `SyncQueue`: what a user says about a queue of a cluster.
//!
//! Invariant: as of [`super::SyncCluster`]: every field is documented with its unit, default and bounds, and
//! [`crate::controllers::queue::definition`] checks everything once more.

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterRef, DeletionPolicy, ExternalStatus, SqsAttributes};

/// A message queue of a cluster of Lockstep.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "lockstep.dev",
    version = "v1alpha1",
    kind = "SyncQueue",
    plural = "syncqueues",
    shortname = "syncq",
    namespaced,
    status = "ExternalStatus",
    derive = "PartialEq",
    doc = "A message queue of a cluster of Lockstep, kept by the operator as `spec` says.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.clusterRef.name",
        description = "The cluster that has it"
    ),
    printcolumn(
        name = "Queue",
        type_ = "string",
        json_path = ".status.name",
        description = "Its name in the cluster"
    ),
    printcolumn(
        name = "Partitions",
        type_ = "integer",
        json_path = ".spec.partitions",
        description = "Its partitions, unless left to the cluster"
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
pub struct SyncQueueSpec {
    /// The cluster that has the queue. Fixed for ever.
    #[x_kube(validation = Rule::new("self == oldSelf").message("clusterRef is fixed when the queue is created"))]
    pub cluster_ref: ClusterRef,
    /// The queue's name in the cluster, 1 to 255 bytes. Default: the name of this object. Fixed for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub queue_name: Option<String>,
    /// Partitions: each is in a shard of its own, as long as there are enough. 1 to 1,024. Default: the cluster's
    /// `spec.queue.partitions`, or 4; but 1 if the name ends in `.fifo`, unless `sqs.deduplicationScope` is
    /// `messageGroup`. An existing queue keeps its own. Fixed for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1024))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("partitions are fixed when the queue is created"))]
    pub partitions: Option<u32>,
    /// How long a consumer may have a message before another one gets it, such as `30s`: 1 second to 12 hours.
    /// Consumers may extend it. Default: the cluster's `spec.queue.visibilityTimeout`, or `30s`. With `sqs` it may be `0s`,
    /// which is 1 second for native consumers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9]{1,6}(s|m|h))+$"))]
    pub visibility_timeout: Option<String>,
    /// The largest message, such as `64Ki`. Default and limit: the cluster's `spec.queue.maxMessageSize`, or `1Mi`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?(Ki|Mi|k|M)?$"))]
    pub max_message_size: Option<String>,
    /// For how long the ids of messages are remembered, so that one of the same id is stored once, such as `5m`
    /// (default): up to 24 hours.
    #[serde(default = "default::message_id_window")]
    #[schemars(regex(pattern = r"^([0-9]{1,6}(s|m|h))+$"))]
    pub message_id_window: String,
    /// Most deliveries that a consumer may have of a partition at a time: 1 to 4,096, which is the default.
    #[serde(default = "default::max_in_flight")]
    #[schemars(range(min = 1, max = 4096))]
    pub max_in_flight: u32,
    /// `Keyed` (default): messages with the same ordering key come one after another, and any number of consumers
    /// share the rest. `SingleConsumer`: each partition has one consumer at a time, and keeps its order.
    #[serde(default)]
    pub ordering: Ordering,
    /// When a failed message comes again, and how long an attempt may take. Without this field, the queue keeps what it
    /// has; `{}` resets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<Retry>,
    /// What becomes of messages that nobody can handle.
    #[serde(default)]
    pub dead_letter: DeadLetter,
    /// How much the queue may hold. Its partitions share this equally.
    #[serde(default)]
    pub limits: Limits,
    /// Messages are taken, and none is delivered. Default `false`.
    #[serde(default)]
    pub paused: bool,
    /// Refused unless the cluster has `spec.encryption`. Default `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require_encryption: Option<bool>,
    /// A message is dropped this long after it came, such as `96h`: up to `8760h`. `0s`: never, as in a new queue.
    /// Without this field, the queue keeps what it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9]{1,6}(s|m|h))+$"))]
    pub retention: Option<String>,
    /// The queue's labels, which SQS calls tags: at most 80 and 10 KiB. Without this field, the queue keeps what it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// The attributes that only SQS clients obey. Without this field, the queue keeps what it has; `{}` resets them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sqs: Option<SqsAttributes>,
    /// While `true`, the cluster refuses to delete the queue, whatever `deletionPolicy` says. `false` in a new queue.
    /// Without this field, the queue keeps what it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_protection: Option<bool>,
    /// What becomes of the queue when this object is deleted: `Retain` (default) keeps it and its messages, for a new
    /// object of the same name; `Delete` deletes both; `DeleteIfEmpty` waits until it holds no message. Where the
    /// cluster or its namespace goes, nothing is waited for.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// What a queue keeps in order.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ordering {
    /// Messages with the same key.
    #[default]
    Keyed,
    /// Each partition.
    SingleConsumer,
}

/// When a failed message comes again, and how long an attempt may take.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Retry {
    /// The delay after the first failed attempt, such as `5s`: up to `8760h`. It doubles with each attempt. Default: none,
    /// and workers begin with `1s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9]{1,6}(s|m|h))+$"))]
    pub min_backoff: Option<String>,
    /// The longest such delay, such as `1h`: `minBackoff` to `8760h`. Default: `1m`, or `minBackoff` if that is longer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9]{1,6}(s|m|h))+$"))]
    pub max_backoff: Option<String>,
    /// An attempt fails after this long, however often its consumer extends the lease, such as `5m`: `1s` to `8760h`.
    /// Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9]{1,6}(s|m|h))+$"))]
    pub attempt_timeout: Option<String>,
}

/// What becomes of messages that nobody can handle.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct DeadLetter {
    /// How often a message is tried: 1 to 1,000. Default: the cluster's `spec.queue.maxDeliveries`, or 16.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1000))]
    pub max_deliveries: Option<u32>,
    /// A message is tried without limit, as in an SQS queue without a redrive policy. Instead of `maxDeliveries`.
    /// Default `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlimited_deliveries: Option<bool>,
    /// Every visibility timeout counts as a try, and its message is not delivered alone afterwards, as in SQS. `false`
    /// in a new queue. Without this field, the queue keeps what it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count_timeouts: Option<bool>,
    /// A dead letter holds back the other messages of its key, until it is redriven or deleted. Not with `queueName`.
    /// `false` in a new queue. Without this field, the queue keeps what it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub block_key: Option<bool>,
    /// The queue of the same cluster that it then goes to. Default: it stays, as a dead one, until it is purged or
    /// tried anew.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub queue_name: Option<String>,
}

/// How much a queue may hold.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Limits {
    /// Most messages. Default: as many as there is room for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub messages: Option<u64>,
    /// Most bytes of messages, such as `10Gi`. Default: as many as there is room for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|k|M|G|T)?$"))]
    pub bytes: Option<String>,
    /// What happens when it is full: `Reject` (default) refuses what is published; `DropOldest` drops the oldest
    /// message that no consumer has.
    #[serde(default)]
    pub overflow: Overflow,
}

/// What happens when a queue is full.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overflow {
    /// Publishers are refused.
    #[default]
    Reject,
    /// The oldest message goes.
    DropOldest,
}

/// What a field is that is not given.
mod default {
    pub(super) fn message_id_window() -> String {
        "5m".to_owned()
    }
    pub(super) const fn max_in_flight() -> u32 {
        4_096
    }
}
