//! Recognizes a `SyncBackup` that was restored without its status.
//!
//! Invariant: one that may have run before does not run again, because it would save today's data under an old name.

use kube::ResourceExt as _;

use super::VELERO_LABEL;
use crate::crd::v1alpha1::{BackupPhase, BackupRecord, BackupStatus, SyncBackup};

/// What came of the original object.
pub(super) enum Original {
    Ended(BackupStatus),
    /// Why it is not known, and what to do.
    Unknown(String),
}

/// For a backup whose status shows no end. None if it is to run.
pub(super) fn original(backup: &SyncBackup) -> Option<Original> {
    let namespace = backup.namespace().unwrap_or_default();
    let unknown = |why: &str| {
        Original::Unknown(format!(
            "this object was restored, and {why}. It does not run again: look for its file with `kubectl lockstep --namespace {namespace} backups`, and name that in spec.bootstrap.recovery.source"
        ))
    };
    let Some(record) = backup.record() else {
        let labels = backup.labels();
        let status = backup.status.as_ref();
        let is_copy = status
            .is_none_or(|status| status.conditions.is_empty() && status.cluster_id.is_none())
            && !backup.annotations().contains_key(BackupRecord::ANNOTATION)
            && (labels.contains_key(VELERO_LABEL)
                || labels.contains_key(SyncBackup::SCHEDULE_LABEL));
        return is_copy.then(|| unknown("has no record of its file"));
    };
    match record.status.phase {
        BackupPhase::Completed => Some(Original::Ended(BackupStatus {
            file: Some(record.file),
            ..record.status
        })),
        BackupPhase::Failed => Some(Original::Ended(BackupStatus {
            file: None,
            ..record.status
        })),
        BackupPhase::Pending | BackupPhase::Running => (record.file != backup.file()).then(|| {
            unknown(&format!(
                "was still writing {} when it was exported",
                record.file
            ))
        }),
    }
}
