//! `SyncRestore`.
//!
//! Invariant: it is in the namespace of its cluster, as backups are, and its spec never changes.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Condition, LocalRef, Source};

/// Restores chosen queues and namespaces from a backup into a running Lockstep cluster, once.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "lockstep.dev",
    version = "v1alpha1",
    kind = "SyncRestore",
    plural = "syncrestores",
    shortname = "syncr",
    namespaced,
    status = "RestoreStatus",
    derive = "PartialEq",
    doc = "Restores chosen queues and namespaces from a backup into a running Lockstep cluster, once.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.clusterRef.name"
    ),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[x_kube(validation = Rule::new("self == oldSelf").message("a restore cannot be changed: create another"))]
#[serde(rename_all = "camelCase")]
pub struct SyncRestoreSpec {
    /// The cluster, in this namespace.
    pub cluster_ref: LocalRef,
    /// A `SyncBackup` in this namespace. Set either this or `source`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_ref: Option<LocalRef>,
    /// A file in a store, such as a backup from another namespace or another Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Source>,
    /// The queues to restore. Each must be missing in the cluster, or empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub queues: Vec<RestoreName>,
    /// The namespaces of the cache to restore, likewise.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub namespaces: Vec<RestoreName>,
    /// How long the restore may take, in seconds. Default 3,600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 604_800))]
    pub timeout_seconds: Option<u32>,
}

/// A queue or a namespace of a backup.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct RestoreName {
    /// Its name in the cluster that was backed up.
    #[schemars(length(min = 1, max = 255))]
    pub name: String,
    /// The name that it gets. Default: the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub new_name: Option<String>,
}

impl SyncRestoreSpec {
    /// What is wrong with it, if anything.
    pub(crate) fn problem(&self) -> Option<String> {
        if self.backup_ref.is_some() == self.source.is_some() {
            return Some("set either backupRef or source".to_owned());
        }
        if self.queues.is_empty() && self.namespaces.is_empty() {
            return Some("name a queue or a namespace".to_owned());
        }
        let problem = self.source.as_ref()?.store.problem()?;
        Some(format!("source.store: {problem}"))
    }

    /// The options of `lockstepctl backup restore` that choose its names, each with its value.
    pub(crate) fn options(&self) -> Vec<(&'static str, String)> {
        let queues = self.queues.iter().map(|it| ("queue", it));
        let all = queues.chain(self.namespaces.iter().map(|it| ("namespace", it)));
        all.map(|(option, RestoreName { name, new_name })| {
            let new_name = new_name.as_ref().unwrap_or(name);
            (option, format!("{name}={new_name}"))
        })
        .collect()
    }
}

/// What came of a restore.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct RestoreStatus {
    /// The generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Pending`, `Running`, `Completed` or `Failed`. The last two are final.
    #[serde(default)]
    pub phase: RestorePhase,
    /// `Ready`: the queues and namespaces were restored.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// How far a restore has come.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RestorePhase {
    /// It waits for its cluster or its backup.
    #[default]
    Pending,
    /// Its Job exists.
    Running,
    /// Clients see what it has restored.
    Completed,
    /// It was given up.
    Failed,
}
