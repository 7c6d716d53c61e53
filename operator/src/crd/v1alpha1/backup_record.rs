//! What a `SyncBackup` keeps in an annotation, because a restored object has no status, and a new UID and creation time.
//!
//! Invariant: a record counts only for the name and cluster that it was written for. A renamed copy is a new backup.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};

use super::{BackupStatus, SyncBackup};

/// A backup that has begun.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq)]
pub(crate) struct BackupRecord {
    pub(crate) created: Option<Time>,
    /// Where its Job writes, whether or not it has.
    pub(crate) file: String,
    pub(crate) status: BackupStatus,
    name: String,
}

impl BackupRecord {
    /// Holds the record as JSON, and is empty until the backup begins.
    pub(crate) const ANNOTATION: &str = "lockstep.dev/backup";
}

impl SyncBackup {
    /// On a scheduled backup: the name of its schedule. Without this label retention leaves it alone.
    pub(crate) const SCHEDULE_LABEL: &str = "lockstep.dev/schedule";

    pub(crate) fn record(&self) -> Option<BackupRecord> {
        let text = self.annotations().get(BackupRecord::ANNOTATION)?;
        let record: BackupRecord = serde_json::from_str(text).ok()?;
        let (_, rest) = record.file.split_once('/')?;
        let is_own = record.name == self.name_any() && rest.starts_with(&self.file_stem());
        is_own.then_some(record)
    }

    /// The record for a new status.
    pub(crate) fn record_of(&self, status: BackupStatus) -> BackupRecord {
        BackupRecord {
            created: self.created(),
            file: status.file.clone().unwrap_or_else(|| self.file()),
            status,
            name: self.name_any(),
        }
    }

    /// When the original object was created.
    pub(crate) fn created(&self) -> Option<Time> {
        let recorded = self.record().and_then(|record| record.created);
        recorded.or_else(|| self.creation_timestamp())
    }

    /// The file that it has completed, or else the one that this object's Job writes.
    pub(crate) fn file(&self) -> String {
        let stored = self.status.as_ref().and_then(|status| status.file.clone());
        stored.unwrap_or_else(|| {
            let (namespace, uid) = (
                self.namespace().unwrap_or_default(),
                self.uid().unwrap_or_default(),
            );
            format!("{namespace}/{}{uid}.backup", self.file_stem())
        })
    }

    fn file_stem(&self) -> String {
        // File systems allow 255 bytes.
        format!("{}/{:.200}-", self.spec.cluster_ref.name, self.name_any())
    }
}
