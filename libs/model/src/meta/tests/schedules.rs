//! The table of schedules.

use super::*;
use crate::{
    meta::schedules::{
        self, MAX_SCHEDULES, Progress, ScheduleRecord, ScheduleRefusal, Target, Template,
    },
    queue::ScheduleId,
    types::calendar::Calendar,
};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn calendar(cron: &str) -> Calendar {
    let (cron, time_zone) = (cron.to_owned(), "Z".to_owned());
    Calendar { cron, time_zone }
}

/// The schedule's id is its first next time.
fn put(schedule: &str, manager: &str, [cron, key, data]: [&str; 3], next: u64) -> ScheduleChange {
    ScheduleChange::Put {
        name: name(schedule),
        id: ScheduleId(next),
        manager: manager.to_owned(),
        maker: None,
        definition: schedules::Definition {
            calendar: calendar(cron),
            target: Target::Queue(name("q")),
            message: Template {
                data: data.into(),
                key: key.to_owned(),
                ..Template::default()
            },
            catch_up: 9,
        },
        paused: None,
        next: Timestamp(next),
    }
}

fn resume(cron: &str, next: u64) -> ScheduleChange {
    ScheduleChange::Resume {
        name: name("s"),
        calendar: calendar(cron),
        next: Timestamp(next),
    }
}

fn advance(id: u64, revision: u64, next: u64) -> ScheduleChange {
    ScheduleChange::Advance {
        name: name("s"),
        id: ScheduleId(id),
        revision,
        progress: Progress {
            next: Timestamp(next),
            ..Progress::default()
        },
    }
}

fn command(change: ScheduleChange) -> MetaCommand {
    MetaCommand::Schedules(Box::new(change))
}

#[test]
fn only_another_calendar_or_key_or_a_pause_leaves_times_out() {
    let mut meta = founded();
    let first = put("s", "", ["a", "", "x"], 1);
    refuses_as_malformed(&mut meta, command(first.clone()));
    let (version, prepared) = (ClusterVersion::V6, (1..=3).map(NodeId).collect());
    run(&mut meta, MetaCommand::RaiseVersion { version, prepared });
    let pause = || ScheduleChange::Pause { name: name("s") };
    for (change, expected) in [
        (first, (1, false)),
        (advance(1, 0, 2), (2, false)),
        (advance(1, 0, 99), (2, false)),
        (advance(7, 1, 99), (2, false)),
        (put("s", "", ["a", "", "y"], 99), (2, false)),
        (advance(1, 1, 99), (2, false)),
        (resume("a", 99), (2, false)),
        (put("s", "", ["b", "", "y"], 3), (3, false)),
        (put("s", "", ["b", "k", "y"], 4), (4, false)),
        (pause(), (4, true)),
        (put("s", "", ["b", "k", "y"], 99), (4, true)),
        (resume("b", 5), (5, false)),
        (pause(), (5, true)),
        (put("s", "", ["c", "k", "y"], 6), (6, true)),
        (resume("b", 99), (6, false)),
    ] {
        let command = decode_versioned(&encode_versioned(&command(change)));
        let command: MetaCommand = command.unwrap();
        assert_eq!(run(&mut meta, command.clone()), Reply::Done);
        let snapshot = encode_versioned(&meta);
        assert_eq!(run(&mut meta, command.clone()), Reply::Done);
        assert_eq!(decode_versioned(&snapshot), Ok(meta.clone()), "{command:?}");
        let record: &ScheduleRecord = meta.schedules().unwrap().get(&name("s")).unwrap();
        let found = (record.progress.next.0, record.is_paused);
        assert_eq!((found, record.id.0), (expected, 1), "{command:?}");
    }
}

#[test]
fn a_managed_schedule_and_a_full_table_refuse() {
    let mut table = Schedules::default();
    table.apply(put("s", "boss", ["a", "", ""], 1)).unwrap();
    let before = table.clone();
    table.apply(put("s", "", ["a", "", ""], 2)).unwrap();
    let (name, by, manager) = (name("s"), "boss".to_owned(), String::new());
    let managed = ScheduleRefusal::Managed {
        name: name.clone(),
        by,
    };
    for change in [
        put("s", "", ["b", "", ""], 2),
        put("s", "other", ["a", "", ""], 2),
        resume("a", 2),
        ScheduleChange::Pause { name: name.clone() },
        ScheduleChange::Delete { name, manager },
    ] {
        assert_eq!(table.apply(change), Err(managed.clone()));
    }
    assert_eq!(table, before);
    let mut add = |nth: usize| table.apply(put(&nth.to_string(), "", ["a", "", ""], 1));
    assert_eq!((1..MAX_SCHEDULES).try_for_each(&mut add), Ok(()));
    assert_eq!(add(0), Err(ScheduleRefusal::TooManySchedules));
    assert_eq!(add(1), Ok(()));
}

#[test]
fn the_encoding_is_pinned() {
    let change = put("s", "m", ["c", "k", "d"], 5);
    let definition = [
        1, b'c', 1, b'Z', 1, 1, b'q', 1, b'd', 1, b'k', 0, 0, 0, 0, 9,
    ];
    let expected = [&[180, 1, 1, b's', 5, 1, b'm', 0], &definition[..], &[0, 5]].concat();
    assert_eq!(encode_versioned(&command(change.clone()))[1..], expected);
    let mut table = Schedules::default();
    table.apply(change).unwrap();
    let head = [1, 1, b's', 1, b's', 5, 0, 1, b'm', 0];
    let expected = [&head[..], &definition, &[0, 5, 0, 0, 0]].concat();
    assert_eq!(encode_versioned(&table)[1..], expected);
}
