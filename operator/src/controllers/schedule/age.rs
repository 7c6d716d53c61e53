//! How old each cluster's last backup is, and how old its schedules let it become.
//!
//! Invariant: only a completed backup lowers the age. Before the first one, it counts from the creation of the schedule.

use std::collections::BTreeMap;

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::plan::occurrences;
use crate::{
    crd::v1alpha1::{
        BackupPhase, LocalRef, SyncBackup, SyncBackupSchedule, SyncBackupScheduleSpec,
    },
    metrics::BackupAge,
};

fn key(namespace: Option<String>, cluster: &LocalRef) -> String {
    format!("{}/{}", namespace.unwrap_or_default(), cluster.name)
}

/// Of each cluster that has a completed backup or a schedule. A suspended schedule counts, because it may be forgotten.
pub(crate) fn ages(
    schedules: &[SyncBackupSchedule],
    backups: &[SyncBackup],
    now: Timestamp,
) -> Vec<BackupAge> {
    // By cluster: when its last backup began, and its schedules.
    let mut clusters: BTreeMap<String, (Option<Timestamp>, Vec<&SyncBackupSchedule>)> =
        BTreeMap::new();
    for backup in backups {
        if backup.phase() == BackupPhase::Completed {
            let cluster = key(backup.namespace(), &backup.spec.cluster_ref);
            let (last, _) = clusters.entry(cluster).or_default();
            *last = (*last).max(backup.created().map(|time| time.0));
        }
    }
    for schedule in schedules {
        let cluster = key(schedule.namespace(), &schedule.spec.cluster_ref);
        let (_, own) = clusters.entry(cluster).or_default();
        own.push(schedule);
    }
    let ages = clusters.into_iter().filter_map(|(cluster, (last, own))| {
        let created = own.iter().filter_map(|it| it.creation_timestamp());
        let since = last.or_else(|| created.map(|time| time.0).min())?;
        Some(BackupAge {
            cluster,
            seconds: now.duration_since(since).as_secs().max(0),
            max_seconds: own.iter().filter_map(|it| max_age(&it.spec, since)).min(),
        })
    });
    ages.collect()
}

/// The next backup begins when it is due and the last one has ended, and may take until its timeout.
fn max_age(spec: &SyncBackupScheduleSpec, last: Timestamp) -> Option<i64> {
    let (_, next) = occurrences(spec, last).ok()?;
    let timeout = i64::from(spec.timeout_seconds.unwrap_or(SyncBackup::TIMEOUT_SECONDS));
    Some(next.duration_since(last).as_secs().max(timeout) + timeout)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    const HOUR: i64 = 3_600;

    fn object(cluster: &str, day: u32, schedule: &str, phase: &str) -> Value {
        json!({
            "metadata": {"name": "a", "namespace": "shop", "creationTimestamp": format!("2026-01-{day:02}T00:00:00Z")},
            "spec": {"clusterRef": {"name": cluster}, "store": {"volume": {"claimName": "a"}}, "schedule": schedule},
            "status": {"phase": phase},
        })
    }

    #[test]
    fn only_completed_backups_count_and_schedules_set_the_limit() {
        let schedules = [
            ("daily", "0 0 * * *"),
            ("daily", "0 0 1 * *"),
            ("never", "* * * * *"),
        ]
        .map(|(cluster, cron)| {
            from_value::<SyncBackupSchedule>(object(cluster, 1, cron, "")).unwrap()
        });
        let backups = [
            ("by-hand", 4, "Completed"),
            ("daily", 3, "Completed"),
            ("daily", 2, "Completed"),
            ("daily", 4, "Failed"),
            ("never", 4, "Running"),
            ("unscheduled", 4, "Failed"),
        ]
        .map(|(cluster, day, phase)| {
            from_value::<SyncBackup>(object(cluster, day, "", phase)).unwrap()
        });
        let age = |cluster: &str, hours: i64, max: Option<i64>| BackupAge {
            cluster: format!("shop/{cluster}"),
            seconds: hours * HOUR,
            max_seconds: max.map(|max| max * HOUR),
        };
        assert_eq!(
            ages(
                &schedules,
                &backups,
                "2026-01-05T00:00:00Z".parse().unwrap()
            ),
            [
                age("by-hand", 24, None),
                age("daily", 48, Some(25)),
                age("never", 96, Some(2))
            ]
        );
    }
}
