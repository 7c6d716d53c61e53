//! `SyncTopic`: what a user says about a topic of a cluster.
//!
//! Invariant: as of [`super::SyncCluster`]: every field is documented with its default and bounds, and
//! [`crate::controllers::topic`] checks everything once more.

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterRef, Disposal, ExternalStatus};

/// A topic of a cluster of Lockstep.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "lockstep.dev",
    version = "v1alpha1",
    kind = "SyncTopic",
    plural = "synctopics",
    namespaced,
    status = "ExternalStatus",
    derive = "PartialEq",
    doc = "A topic of a cluster of Lockstep and its subscriptions, kept by the operator as `spec` says.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.clusterRef.name",
        description = "The cluster that has it"
    ),
    printcolumn(
        name = "Topic",
        type_ = "string",
        json_path = ".status.name",
        description = "Its name in the cluster"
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
pub struct SyncTopicSpec {
    /// The cluster that has the topic. Fixed for ever.
    #[x_kube(validation = Rule::new("self == oldSelf").message("clusterRef is fixed when the topic is created"))]
    pub cluster_ref: ClusterRef,
    /// The topic's name in the cluster, 1 to 255 bytes. Default: the name of this object. Fixed for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub topic_name: Option<String>,
    /// The queues that get its messages: at most 100, each once. Default: none. While one of them does not exist, the
    /// topic stays as it was.
    #[serde(default)]
    #[schemars(length(max = 100))]
    pub subscriptions: Vec<Subscription>,
    /// What becomes of the topic when this object is deleted: `Retain` (default) keeps it and its subscriptions, for a
    /// new object of the same name; `Delete` deletes both. The queues stay either way.
    #[serde(default)]
    pub deletion_policy: Disposal,
}

/// A queue that gets messages of a topic.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Subscription {
    /// The queue's name in the cluster, 1 to 255 bytes.
    #[schemars(length(min = 1, max = 255))]
    pub queue_name: String,
    /// It gets only the messages that have all these headers, with exactly these values: at most 8, of 1,024 bytes
    /// together. Default: all messages.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub filter: BTreeMap<String, String>,
}
