//! `schedule`: messages that the cluster publishes at the times of a cron expression.
//!
//! Invariant: a time is shown in its schedule's time zone, so that it can be compared with the expression.

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::{Timestamp, tz::TimeZone};
use lockstep_client::{Client, Message, Schedule, ScheduleSpec, ScheduleTarget, Schedules};
use lockstep_text_io::file::read_bytes;
use serde_json::{Value, json};

use super::collect;
use crate::{
    args::{Format, PutSchedule, ScheduleAction},
    exit::Failure,
    output::Output,
    span,
    table::{Cell, Table, printable},
};

/// Most mebibytes that are read of a message's file. The cluster has the exact limit.
const MAX_FILE_MIB: u32 = 1;

/// Does what was asked for.
pub(crate) async fn act(
    client: &Client,
    action: ScheduleAction,
    output: &Output,
) -> Result<(), Failure> {
    let schedules = client.schedules();
    let name = match action {
        ScheduleAction::Put(options) => {
            let name = options.name.clone();
            schedules.put(&name, spec(*options)?).await?;
            name
        }
        ScheduleAction::Pause { name } => schedules.pause(&name).await.map(|()| name)?,
        ScheduleAction::Resume { name } => schedules.resume(&name).await.map(|()| name)?,
        ScheduleAction::Ls { limit } => {
            return list(&client.listing_readable().schedules(), limit, output).await;
        }
        ScheduleAction::Describe { name } => return describe(&schedules.get(&name).await?, output),
        ScheduleAction::Rm { name, force } => {
            if force {
                schedules.force_delete(&name).await?;
            } else {
                schedules.delete(&name).await?;
            }
            return match output.format() {
                Format::Json => output.json(&json!({"schedule": name, "removed": true})),
                Format::Table => output.write(&format!("{} is removed\n", printable(&name))),
            };
        }
    };
    let schedule = schedules.get(&name).await?;
    let words = match schedule.next {
        Some(_) => format!(
            "{name} publishes next at {}",
            time(&schedule, schedule.next)
        ),
        None => format!("{name} is paused"),
    };
    match output.format() {
        Format::Json => output.json(&whole(&schedule)),
        Format::Table => output.write(&format!("{}\n", printable(&words))),
    }
}

fn spec(options: PutSchedule) -> Result<ScheduleSpec, Failure> {
    let data = match &options.file {
        Some(path) => read_bytes(path, MAX_FILE_MIB)
            .map_err(|error| Failure::Usage(format!("{}: {error}", path.display())))?,
        None => options.data.unwrap_or_default().into_bytes(),
    };
    let mut message = Message::new(data).with_priority(options.priority);
    message.key = options.key.unwrap_or_default();
    message.ttl = options.ttl;
    message.headers = options.headers.into_iter().collect();
    let target = match options.topic {
        Some(topic) => ScheduleTarget::Topic(topic),
        None => ScheduleTarget::Queue(options.queue.unwrap_or_default()),
    };
    let mut spec = ScheduleSpec::new(options.cron, target, message);
    spec.catch_up = options.catch_up;
    Ok(spec.with_time_zone(options.time_zone))
}

async fn list(schedules: &Schedules, limit: u32, output: &Output) -> Result<(), Failure> {
    let page = |size, token: String| async move { schedules.list(size, &token).await };
    let (all, more) = collect(limit, page).await?;
    if output.format() == Format::Json {
        let rows: Vec<_> = all.iter().map(row).collect();
        return output.json(&json!({"schedules": rows, "truncated": more}));
    }
    let mut table = Table::new(["SCHEDULE", "CRON", "TO", "NEXT", "LAST", "STATE"]);
    for one in &all {
        table.row([
            one.name.as_str().into(),
            one.spec.cron.as_str().into(),
            target(one).into(),
            time(one, one.next).into(),
            time(one, one.last).into(),
            match one.error {
                Some(_) => Cell::bad(state(one)),
                None => state(one).into(),
            },
        ]);
    }
    if all.iter().any(|one| one.error.is_some()) {
        output.hint("`schedule describe` says why a schedule is failing");
    }
    if more {
        output.hint("there are more schedules: raise --limit");
    }
    output.write(&table.render(output.has_colour()))
}

fn describe(schedule: &Schedule, output: &Output) -> Result<(), Failure> {
    if output.format() == Format::Json {
        return output.json(&whole(schedule));
    }
    let (spec, message) = (&schedule.spec, &schedule.spec.message);
    let headers = message.headers.iter();
    let headers: Vec<_> = headers.map(|(name, it)| format!("{name}={it}")).collect();
    let facts = [
        ("cron", spec.cron.clone()),
        ("time zone", spec.time_zone.clone()),
        ("to", target(schedule)),
        ("state", state(schedule).to_owned()),
        ("error", schedule.error.clone().unwrap_or_default()),
        ("next", time(schedule, schedule.next)),
        ("last", time(schedule, schedule.last)),
        ("catch-up", spec.catch_up.unwrap_or_default().to_string()),
        ("skipped", schedule.skipped.to_string()),
        ("maker", schedule.maker.clone().unwrap_or_default()),
        ("managed by", schedule.manager.clone().unwrap_or_default()),
        ("key", message.key.clone()),
        ("priority", message.priority.to_string()),
        ("ttl", message.ttl.map(span::show).unwrap_or_default()),
        ("headers", headers.join(", ")),
        ("data", String::from_utf8_lossy(&message.data).into_owned()),
    ];
    for (name, value) in facts.iter().filter(|(_, value)| !value.is_empty()) {
        output.write(&format!("{name:<12}{}\n", printable(value)))?;
    }
    Ok(())
}

const fn state(schedule: &Schedule) -> &'static str {
    match (schedule.is_paused, &schedule.error) {
        (true, _) => "paused",
        (false, Some(_)) => "failing",
        (false, None) => "active",
    }
}

fn target(schedule: &Schedule) -> String {
    match &schedule.spec.target {
        ScheduleTarget::Queue(name) => format!("queue {name}"),
        ScheduleTarget::Topic(name) => format!("topic {name}"),
    }
}

fn time(schedule: &Schedule, time: Option<SystemTime>) -> String {
    let zone = TimeZone::get(&schedule.spec.time_zone).unwrap_or(TimeZone::UTC);
    match time.and_then(|time| Timestamp::try_from(time).ok()) {
        Some(time) => time
            .to_zoned_datetime(zone)
            .strftime("%F %T %Z")
            .to_string(),
        None => "-".to_owned(),
    }
}

/// Without the message, which lists lack.
fn row(schedule: &Schedule) -> Value {
    let unix_ms =
        |time: Option<SystemTime>| Some(time?.duration_since(UNIX_EPOCH).ok()?.as_millis());
    let (queue, topic) = match &schedule.spec.target {
        ScheduleTarget::Queue(name) => (Some(name), None),
        ScheduleTarget::Topic(name) => (None, Some(name)),
    };
    json!({
        "name": schedule.name,
        "cron": schedule.spec.cron,
        "time_zone": schedule.spec.time_zone,
        "queue": queue,
        "topic": topic,
        "catch_up": schedule.spec.catch_up,
        "paused": schedule.is_paused,
        "next_ms": unix_ms(schedule.next),
        "last_ms": unix_ms(schedule.last),
        "skipped": schedule.skipped,
        "error": schedule.error,
        "maker": schedule.maker,
        "manager": schedule.manager,
    })
}

fn whole(schedule: &Schedule) -> Value {
    let (mut row, message) = (row(schedule), &schedule.spec.message);
    let message = json!({
        "data": String::from_utf8_lossy(&message.data),
        "key": message.key,
        "priority": message.priority,
        "ttl_ms": message.ttl.map(|ttl| ttl.as_millis()),
        "headers": message.headers,
        "content_type": message.content_type,
    });
    if let Some(fields) = row.as_object_mut() {
        fields.insert("message".to_owned(), message);
    }
    row
}
