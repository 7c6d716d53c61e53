//! `SyncBackup` and `SyncBackupSchedule`.
//!
//! Invariant: both are in the namespace of their cluster, because a backup holds the data of all its tenants.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Condition, Disposal, LocalRef, Source, Store};

/// One backup of a Lockstep cluster.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "lockstep.dev",
    version = "v1alpha1",
    kind = "SyncBackup",
    plural = "syncbackups",
    shortname = "syncb",
    namespaced,
    status = "BackupStatus",
    derive = "PartialEq",
    doc = "One backup of a Lockstep cluster.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.clusterRef.name"
    ),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Bytes", type_ = "integer", json_path = ".status.bytes"),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[serde(rename_all = "camelCase")]
pub struct SyncBackupSpec {
    /// The cluster, in this namespace. Cannot be changed later.
    #[x_kube(validation = Rule::new("self == oldSelf").message("clusterRef is fixed when the backup is created"))]
    pub cluster_ref: LocalRef,
    /// Where the backup is kept. Cannot be changed later.
    #[x_kube(validation = Rule::new("self == oldSelf").message("store is fixed when the backup is created"))]
    pub store: Store,
    /// How long the backup may take, in seconds. Default 3,600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 604_800))]
    pub timeout_seconds: Option<u32>,
    /// What becomes of the file when this object is deleted: `Retain` (default) or `Delete`. It always stays when the
    /// whole namespace is deleted.
    #[serde(default)]
    pub deletion_policy: Disposal,
}

impl SyncBackup {
    /// How long its Job may take unless the spec says, in seconds.
    pub(crate) const TIMEOUT_SECONDS: u32 = 3_600;

    /// How far it has come.
    #[must_use]
    pub fn phase(&self) -> BackupPhase {
        let phase = self.status.as_ref().map(|status| status.phase);
        phase.unwrap_or_default()
    }

    /// Its file; none unless it is completed.
    pub(crate) fn into_source(self) -> Option<Source> {
        let status = self.status?;
        Some(Source {
            store: self.spec.store,
            file: status.file?,
            sha256: status.sha256,
        })
    }
}

/// What came of a backup.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Pending`, `Running`, `Completed` or `Failed`. The last two are final.
    #[serde(default)]
    pub phase: BackupPhase,
    /// `Ready`: the backup was saved to its store.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The id that the cluster had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The file, within the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// Its size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// Its SHA-256, in hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
}

/// How far a backup has come.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BackupPhase {
    /// It waits for its cluster.
    #[default]
    Pending,
    /// Its Job exists.
    Running,
    /// It is in its store.
    Completed,
    /// It was given up.
    Failed,
}

/// Regular backups of a Lockstep cluster.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "lockstep.dev",
    version = "v1alpha1",
    kind = "SyncBackupSchedule",
    plural = "syncbackupschedules",
    shortname = "syncbs",
    namespaced,
    status = "ScheduleStatus",
    derive = "PartialEq",
    doc = "Regular backups of a Lockstep cluster.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.clusterRef.name"
    ),
    printcolumn(name = "Schedule", type_ = "string", json_path = ".spec.schedule"),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(
        name = "Last Success",
        type_ = "date",
        json_path = ".status.lastSuccessfulTime"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[serde(rename_all = "camelCase")]
pub struct SyncBackupScheduleSpec {
    /// The cluster, in this namespace.
    pub cluster_ref: LocalRef,
    /// When, in the five fields of cron, such as `30 2 * * *`. A backup waits for the one before it; of several missed
    /// ones, only the last is made up for.
    #[schemars(length(min = 1, max = 253))]
    pub schedule: String,
    /// The time zone of `schedule`, such as `Europe/Berlin`. Default `UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub time_zone: Option<String>,
    /// While `true`, no backup is started or deleted. Default `false`.
    #[serde(default)]
    pub suspend: bool,
    /// Where the backups are kept.
    pub store: Store,
    /// How long each may take, in seconds. Default 3,600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 604_800))]
    pub timeout_seconds: Option<u32>,
    /// Which completed backups stay; the others are deleted with their files. Default: all stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
}

/// Which backups stay: those that either field keeps.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Retention {
    /// The newest so many, however old they are: at least 1.
    #[schemars(range(min = 1, max = 10000))]
    pub keep_last: u32,
    /// Also all that are younger than this, such as `720h`. Default none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9]{1,6}(s|m|h))+$"))]
    pub keep_for: Option<String>,
}

/// What a schedule has done.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ScheduleStatus {
    /// The generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Ready`: the spec is valid, and the last backup that ended has not failed.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// When the last backup was due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_schedule_time: Option<Time>,
    /// When the last completed backup was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_successful_time: Option<Time>,
}
