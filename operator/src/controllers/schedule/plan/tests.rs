//! What is due, and what expires.

use serde_json::{Value, json};

use super::*;

/// Daily at 02:30, since the first of January.
fn schedule(more: Value) -> SyncBackupSchedule {
    let mut spec = json!({"clusterRef": {"name": "demo"}, "store": {"volume": {"claimName": "a"}}, "schedule": "30 2 * * *"});
    spec.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    let metadata = json!({"name": "nightly", "creationTimestamp": "2026-01-01T12:00:00Z"});
    serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
}

/// One a day, named after it: Completed, Failed, Running, being Deleted, of a New cluster, or in anOther store.
fn backups(days: &str) -> Vec<SyncBackup> {
    let backups = (1..).zip(days.chars()).map(|(day, kind)| {
        let time = format!("2026-01-{day:02}T02:30:00Z");
        let phase = match kind {
            'F' => "Failed",
            'R' => "Running",
            _ => "Completed",
        };
        json!({
            "metadata": {"name": format!("{day}"), "creationTimestamp": time, "deletionTimestamp": (kind == 'D').then_some(&time)},
            "spec": {"clusterRef": {"name": "demo"}, "store": {"volume": {"claimName": if kind == 'O' { "b" } else { "a" }}}},
            "status": {"phase": phase, "clusterId": if kind == 'N' { "new" } else { "old" }},
        })
    });
    serde_json::from_value(backups.collect()).unwrap()
}

fn at(time: &str) -> Timestamp {
    format!("2026-{time}Z").parse().unwrap()
}

#[test]
fn the_last_missed_backup_is_due_once() {
    let due = |schedule: &SyncBackupSchedule, days, now| {
        plan(schedule, &backups(days), at(now)).unwrap().due
    };
    let mut daily = schedule(json!({}));
    assert_eq!(due(&daily, "", "01-02T02:29:59.9"), None);
    assert_eq!(due(&daily, "", "01-02T02:30:00.1"), Some(at("01-02T02:30")));
    assert_eq!(due(&daily, "CF", "01-09T12:00"), Some(at("01-09T02:30")));
    assert_eq!(due(&daily, "CR", "01-09T12:00"), None);
    daily.status.get_or_insert_default().last_schedule_time = Some(Time(at("01-09T02:30")));
    assert_eq!(due(&daily, "", "01-09T12:00"), None);
    assert_eq!(
        due(&schedule(json!({"suspend": true})), "", "01-09T12:00"),
        None
    );
}

/// 02:30 does not exist on the one day, and comes twice on the other.
#[test]
fn each_day_has_one_backup_when_clocks_change() {
    for start in ["03-28T12:00", "10-24T12:00"] {
        let mut berlin = schedule(json!({"timeZone": "Europe/Berlin"}));
        let mut times = vec![at(start)];
        for quarter in 0..96 {
            berlin.status.get_or_insert_default().last_schedule_time =
                times.last().copied().map(Time);
            let now = at(start) + Duration::from_secs(900 * quarter);
            let plan = plan(&berlin, &[], now).unwrap();
            assert!(plan.next > now && plan.due <= Some(now), "{now}: {plan:?}");
            times.extend(plan.due);
        }
        assert_eq!(times.len(), 2, "{times:?}");
    }
}

#[test]
fn only_completed_backups_in_the_same_store_displace_others() {
    let two = json!({"retention": {"keepLast": 2}});
    for (spec, days, expected) in [
        (&two, "CCCC", "1 2"),
        (&two, "CCFFFFR", "3"),
        (&two, "OCCDO", ""),
        (&two, "CCNNN", "3"),
        (&two, "DDDCCCCC", "4"),
        (&json!({}), "CCCC", ""),
        (
            &json!({"retention": {"keepLast": 1, "keepFor": "168h"}}),
            "CCCCC",
            "1 2",
        ),
        (
            &json!({"retention": {"keepLast": 1, "keepFor": "1h"}}),
            "C",
            "",
        ),
        (
            &json!({"retention": {"keepLast": 1}, "suspend": true}),
            "CCC",
            "",
        ),
    ] {
        let backups = backups(days);
        let plan = plan(&schedule(spec.clone()), &backups, at("01-09T12:00")).unwrap();
        let names: Vec<String> = plan
            .expired
            .iter()
            .map(|backup| backup.name_any())
            .collect();
        assert_eq!(names.join(" "), expected, "{spec} {days}");
    }
}

#[test]
fn an_invalid_spec_names_its_field() {
    for (spec, field) in [
        (json!({"schedule": "* * * * * *"}), "spec.schedule"),
        (json!({"schedule": "61 * * * *"}), "spec.schedule"),
        (json!({"schedule": "0 0 30 2 *"}), "spec.schedule"),
        (json!({"timeZone": "Mars/Olympus"}), "spec.timeZone"),
        (json!({"store": {}}), "spec.store"),
        (json!({"retention": {"keepLast": 0}}), "spec.retention"),
        (
            json!({"retention": {"keepLast": 1, "keepFor": "30d"}}),
            "spec.retention",
        ),
    ] {
        assert_eq!(
            plan(&schedule(spec), &[], at("01-09T12:00"))
                .unwrap_err()
                .field,
            field
        );
    }
}
