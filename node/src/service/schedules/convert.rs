//! Turns the wire types of schedules into the model's, and back.
//!
//! Invariant: what goes into the log is within every bound that the model checks when it decodes.

use lockstep_model::{
    Timestamp,
    meta::{
        MAX_MANAGER_BYTES,
        schedules::{Definition, MAX_HEADERS, MAX_MESSAGE_BYTES, ScheduleRecord, Target, Template},
    },
};
use lockstep_proto::queue::v1::{self as pb, schedule_spec};

use crate::{
    error::fault::Fault,
    service::{
        calendar,
        queues::{content, convert, sqs},
    },
};

/// The header with the name of the schedule that has published a message.
const SCHEDULE_HEADER: &str = "lockstep-schedule";
/// The header with the time that a message is for, as Unix time in milliseconds.
const TIME_HEADER: &str = "lockstep-scheduled-ms";
/// As for jobs: covers any failover, and bounds the burst after a long outage.
const DEFAULT_CATCH_UP: u32 = 100;

/// Checks all but the calendar.
pub(super) fn definition(spec: pb::ScheduleSpec) -> Result<Definition, Fault> {
    let target = match spec.target {
        Some(schedule_spec::Target::Queue(name)) => Target::Queue(convert::name("queue", &name)?),
        Some(schedule_spec::Target::Topic(name)) => Target::Topic(convert::name("topic", &name)?),
        None => return Err(Fault::invalid("spec", "must name a queue or a topic")),
    };
    Ok(Definition {
        calendar: calendar::calendar(spec.cron, spec.time_zone),
        target,
        message: template(spec.message.unwrap_or_default())?,
        catch_up: calendar::check_catch_up(spec.catch_up.unwrap_or(DEFAULT_CATCH_UP))?,
    })
}

fn template(message: pb::Message) -> Result<Template, Fault> {
    let invalid = |words: String| Err(Fault::invalid("message", words));
    if message.delay_ms > 0 || !message.id.is_empty() || message.number > 0 {
        return invalid("a schedule's message has no delay, id or number".to_owned());
    }
    let reserved = [SCHEDULE_HEADER, TIME_HEADER, sqs::SENDER];
    if let Some(name) = reserved
        .iter()
        .find(|it| message.headers.contains_key(**it))
    {
        return invalid(format!("only the cluster sets the header {name}"));
    }
    let checksum = crc32fast::hash(&message.data);
    if message.checksum.is_some_and(|given| given != checksum) {
        return invalid("its checksum is not that of its data: send it again".to_owned());
    }
    let (body, _) = content::pack(&mut pb::Message::default());
    let checked = convert::message(0, &message, body).map_err(|fault| {
        let words = fault.message.trim_start_matches("messages[0].");
        Fault::invalid("message", words)
    })?;
    let template = Template {
        data: message.data.into(),
        key: message.key,
        priority: checked.priority,
        ttl: checked.ttl,
        headers: message.headers.into_iter().collect(),
        content_type: message.content_type,
    };
    if !template.fits() {
        return invalid(format!(
            "must have at most {MAX_HEADERS} headers, and {MAX_MESSAGE_BYTES} bytes with them"
        ));
    }
    Ok(template)
}

pub(super) fn manager(manager: String) -> Result<String, Fault> {
    if manager.len() > MAX_MANAGER_BYTES {
        let words = format!("must have at most {MAX_MANAGER_BYTES} bytes");
        return Err(Fault::invalid("manager", words));
    }
    Ok(manager)
}

/// A schedule's message as it was put.
fn message(template: &Template) -> pb::Message {
    pb::Message {
        data: template.data.clone().into(),
        key: template.key.clone(),
        priority: template.priority.get().into(),
        ttl_ms: template.ttl.map_or(0, |ttl| ttl.0),
        headers: template.headers.clone().into_iter().collect(),
        content_type: template.content_type.clone(),
        ..pb::Message::default()
    }
}

/// What a schedule publishes for a time.
pub(super) fn message_for(record: &ScheduleRecord, time: Timestamp) -> pb::Message {
    let mut message = message(&record.definition.message);
    message.checksum = Some(crc32fast::hash(&message.data));
    message.headers.extend([
        (SCHEDULE_HEADER.to_owned(), record.name.to_string()),
        (TIME_HEADER.to_owned(), time.0.to_string()),
    ]);
    message
}

/// A schedule as clients see it.
pub(super) fn schedule(record: ScheduleRecord, with_message: bool) -> pb::Schedule {
    let (definition, progress) = (record.definition, record.progress);
    let spec = pb::ScheduleSpec {
        cron: definition.calendar.cron,
        time_zone: definition.calendar.time_zone,
        target: Some(match definition.target {
            Target::Queue(name) => schedule_spec::Target::Queue(name.to_string()),
            Target::Topic(name) => schedule_spec::Target::Topic(name.to_string()),
        }),
        message: with_message.then(|| message(&definition.message)),
        catch_up: Some(definition.catch_up),
    };
    pb::Schedule {
        name: record.name.to_string(),
        spec: Some(spec),
        paused: record.is_paused,
        next_ms: if record.is_paused { 0 } else { progress.next.0 },
        last_ms: progress.last.map_or(0, |last| last.0),
        skipped: progress.skipped,
        error: progress.error,
        maker: record.maker.map(|maker| maker.name).unwrap_or_default(),
        manager: record.manager,
    }
}
