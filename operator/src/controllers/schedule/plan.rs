//! Which backup is due, and which have expired: a function of a schedule, its backups and the time.
//!
//! Invariant: only newer completed backups of the same cluster in the same store displace a completed one. So the newest
//! always stays, however many fail after it.

use std::{cmp::Reverse, time::Duration};

use croner::Cron;
use jiff::tz::TimeZone;
use k8s_openapi::{apimachinery::pkg::apis::meta::v1::Time, jiff::Timestamp};
use kube::ResourceExt as _;

use crate::{
    controllers::cluster::validate::{Problem, duration},
    crd::v1alpha1::{BackupPhase, SyncBackup, SyncBackupSchedule, SyncBackupScheduleSpec},
};

/// Failed backups that stay, for their messages.
const FAILED_KEPT: usize = 3;
/// Backups being deleted at a time: each takes a pod.
const DELETIONS: usize = 4;
/// Longest name of a schedule: it is the value of a label.
const MAX_NAME: usize = 63;

/// What to do, and what to report.
#[derive(Debug)]
pub struct Plan<'a> {
    /// When the backup to create now was due.
    pub due: Option<Timestamp>,
    /// When the next one is.
    pub next: Timestamp,
    /// What to delete.
    pub expired: Vec<&'a SyncBackup>,
    /// When the newest completed backup was created.
    pub last_success: Option<Time>,
    /// What is wrong, and with which backup.
    pub trouble: Option<(&'static str, String)>,
}

fn problem(field: &'static str, remedy: &str) -> Problem {
    Problem {
        field,
        remedy: remedy.to_owned(),
    }
}

/// Plans for a schedule that has created these backups.
///
/// # Errors
/// If the spec is invalid.
pub fn plan<'a>(
    schedule: &SyncBackupSchedule,
    backups: &'a [SyncBackup],
    now: Timestamp,
) -> Result<Plan<'a>, Problem> {
    let spec = &schedule.spec;
    if schedule.name_any().len() > MAX_NAME {
        return Err(problem("metadata.name", "must have at most 63 characters"));
    }
    if let Some(remedy) = spec.store.problem() {
        return Err(problem("spec.store", remedy));
    }
    let (previous, next) = occurrences(spec, now)?;
    let own = backups.iter().filter(|backup| {
        backup.spec.cluster_ref == spec.cluster_ref && backup.spec.store == spec.store
    });
    let (leaving, mut own): (Vec<_>, Vec<_>) =
        own.partition(|backup| backup.metadata.deletion_timestamp.is_some());
    own.sort_by_cached_key(|backup| Reverse((backup.created(), backup.name_any())));
    let newest =
        |phases: &[BackupPhase]| own.iter().find(|backup| phases.contains(&backup.phase()));
    let last = schedule
        .status
        .as_ref()
        .and_then(|status| status.last_schedule_time.clone());
    let since = last.or_else(|| schedule.creation_timestamp());
    let is_due = !spec.suspend && since.is_some_and(|since| previous > since.0);
    let unfinished = newest(&[BackupPhase::Pending, BackupPhase::Running]);
    let overdue = unfinished
        .filter(|_| is_due)
        .map(|backup| ("Overdue", backup.name_any()));
    let failed = newest(&[BackupPhase::Completed, BackupPhase::Failed])
        .filter(|backup| backup.phase() == BackupPhase::Failed);
    let mut expired = expired(spec, &own, now)?;
    expired.truncate(if spec.suspend {
        0
    } else {
        DELETIONS.saturating_sub(leaving.len())
    });
    Ok(Plan {
        due: (is_due && unfinished.is_none()).then_some(previous),
        next,
        expired,
        last_success: newest(&[BackupPhase::Completed]).and_then(|backup| backup.created()),
        trouble: overdue
            .or_else(|| failed.map(|backup| ("BackupFailed", backup.name_any())))
            .or_else(|| undeleted(&leaving)),
    })
}

/// A backup whose file cannot be deleted: a few of these stop retention.
fn undeleted(leaving: &[&SyncBackup]) -> Option<(&'static str, String)> {
    const REASON: &str = "NotDeleted";
    let found = leaving.iter().find(|backup| {
        let mut conditions = backup.status.iter().flat_map(|status| &status.conditions);
        conditions.any(|condition| condition.reason == REASON)
    });
    Some((REASON, found?.name_any()))
}

/// The last time of a schedule up to now, and the first after it.
pub(super) fn occurrences(
    spec: &SyncBackupScheduleSpec,
    now: Timestamp,
) -> Result<(Timestamp, Timestamp), Problem> {
    let zone = TimeZone::get(spec.time_zone.as_deref().unwrap_or("UTC"));
    let zone =
        zone.map_err(|_| problem("spec.timeZone", "must be a zone such as Europe/Berlin"))?;
    let five = Some(&spec.schedule).filter(|text| text.split_whitespace().count() == 5);
    let found = five.and_then(|text| {
        let cron: Cron = text.parse().ok()?;
        // Kubernetes' types have another version of jiff than croner.
        let now = jiff::Timestamp::from_second(now.as_second())
            .ok()?
            .to_zoned_datetime(zone);
        let convert =
            |time: jiff::ZonedDateTime| Timestamp::from_second(time.timestamp().as_second()).ok();
        let next = cron.find_next_occurrence(&now, false).ok()?;
        let previous = cron.find_previous_occurrence(&now, true).ok()?;
        convert(previous).zip(convert(next))
    });
    found.ok_or_else(|| {
        problem(
            "spec.schedule",
            "must be the five fields of cron, such as 30 2 * * *",
        )
    })
}

/// Of backups that are sorted from the newest, those that nothing keeps, from the oldest.
fn expired<'a>(
    spec: &SyncBackupScheduleSpec,
    backups: &[&'a SyncBackup],
    now: Timestamp,
) -> Result<Vec<&'a SyncBackup>, Problem> {
    let of = |phase| {
        backups
            .iter()
            .copied()
            .filter(move |backup| backup.phase() == phase)
    };
    let mut expired: Vec<_> = of(BackupPhase::Failed).skip(FAILED_KEPT).collect();
    if let Some(retention) = &spec.retention {
        let young = retention
            .keep_for
            .as_deref()
            .map_or(Some(Duration::ZERO), duration);
        let Some(young) = young.filter(|_| retention.keep_last > 0) else {
            return Err(problem(
                "spec.retention",
                "keepLast must be at least 1, and keepFor a time such as 720h",
            ));
        };
        let age =
            |backup: &SyncBackup| Duration::try_from(now.duration_since(backup.created()?.0)).ok();
        // A cluster that was lost and created anew is empty: its backups replace none of the old one's.
        let id = |backup: &'a SyncBackup| backup.status.as_ref()?.cluster_id.as_ref();
        let current = of(BackupPhase::Completed).next().and_then(id);
        let older = of(BackupPhase::Completed)
            .filter(|backup| id(backup) == current)
            .skip(retention.keep_last as usize);
        expired.extend(older.filter(|backup| age(backup).is_some_and(|age| age >= young)));
    }
    expired.reverse();
    Ok(expired)
}

#[cfg(test)]
mod tests;
