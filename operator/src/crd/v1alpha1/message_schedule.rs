//! `SyncSchedule`: what a user says about a schedule of a cluster.
//!
//! Invariant: as of [`super::SyncCluster`]: every field is documented with its default and bounds. The cluster has the
//! last word on them.

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterRef, ExternalStatus};

/// A message that a cluster of Lockstep publishes at the times of a cron expression.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "lockstep.dev",
    version = "v1alpha1",
    kind = "SyncSchedule",
    plural = "syncschedules",
    namespaced,
    status = "ExternalStatus",
    derive = "PartialEq",
    doc = "A message that a cluster of Lockstep publishes at the times of a cron expression, until this object is deleted.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.clusterRef.name",
        description = "The cluster that has it"
    ),
    printcolumn(
        name = "Schedule",
        type_ = "string",
        json_path = ".spec.schedule",
        description = "When it publishes"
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
pub struct SyncScheduleSpec {
    /// The cluster that has the schedule. Fixed for ever.
    #[x_kube(validation = Rule::new("self == oldSelf").message("clusterRef is fixed when the schedule is created"))]
    pub cluster_ref: ClusterRef,
    /// The schedule's name in the cluster, 1 to 255 bytes. Default: the name of this object. Fixed for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub schedule_name: Option<String>,
    /// When: the five fields of cron, such as `0 2 * * MON-FRI`, or six with the seconds first.
    #[schemars(length(min = 1, max = 256))]
    pub schedule: String,
    /// The time zone of `schedule`, such as `Europe/Berlin`. Default: `UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// The name of the queue that gets the messages. Give this or `topicName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub queue_name: Option<String>,
    /// The name of the topic that gets the messages. Give this or `queueName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub topic_name: Option<String>,
    /// What is published, at most 16 KiB in all. Default: an empty message.
    #[serde(default)]
    pub message: ScheduledMessage,
    /// How many missed times before the latest are still published, 0 to 1,000. Default: 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 1000))]
    pub catch_up: Option<u32>,
    /// Publishes nothing while it is true, and leaves those times out. Default: false.
    #[serde(default)]
    pub suspend: bool,
}

/// The message of a schedule.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ScheduledMessage {
    /// Its text. Default: empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub data: String,
    /// Its ordering key, at most 256 bytes. Default: none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// At most 32 headers. Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The media type of the data. Default: none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub content_type: String,
    /// 0 to 9, the highest first. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 9))]
    pub priority: Option<u32>,
    /// It is dropped unless it is delivered within this time, such as `1h`: up to a year. Default: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
}
