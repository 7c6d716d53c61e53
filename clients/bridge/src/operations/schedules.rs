//! Defining schedules, and looking at them. Each operation takes the schedule's `name`.
//!
//! Invariant: only the cluster reads cron expressions and the names of time zones.

use lockstep_client::{Client, ScheduleSpec, ScheduleTarget, Schedules};

use super::producer;
use crate::{
    Error,
    arguments::Arguments,
    call::{Call, Started, run},
    value::map,
};

fn named(call: &mut Call) -> Result<(Schedules, String), Error> {
    Ok((call.this::<Client>()?.schedules(), call.required("name")?))
}

/// `cron`, `timeZone?`, `catchUp?`, `queue` or `topic`, and `message`, which has the fields of [`producer::message`].
/// Creates the schedule, or replaces these.
pub(super) fn put(call: &mut Call) -> Started {
    let (schedules, name) = named(call)?;
    let target = match (call.optional("queue")?, call.optional("topic")?) {
        (Some(queue), None) => ScheduleTarget::Queue(queue),
        (None, Some(topic)) => ScheduleTarget::Topic(topic),
        _ => return Err(Error::invalid("give either queue or topic")),
    };
    let mut fields: Arguments = call.required("message")?;
    let message = producer::message(&mut fields)?;
    fields.finish()?;
    let spec = ScheduleSpec::new(call.required::<String>("cron")?, target, message);
    let spec = call.apply("timeZone", spec, |it, zone: String| it.with_time_zone(zone))?;
    let spec = call.apply("catchUp", spec, ScheduleSpec::with_catch_up)?;
    run(async move { Ok(schedules.put(&name, spec).await?) })
}

/// Gives `{cron, timeZone, queue, topic, paused, next, last, skipped, error}`, with null for what it does not have.
pub(super) fn get(call: &mut Call) -> Started {
    let (schedules, name) = named(call)?;
    run(async move {
        let it = schedules.get(&name).await?;
        let (queue, topic) = match it.spec.target {
            ScheduleTarget::Queue(queue) => (Some(queue), None),
            ScheduleTarget::Topic(topic) => (None, Some(topic)),
        };
        Ok(map! {
            "cron": it.spec.cron,
            "timeZone": it.spec.time_zone,
            "queue": queue,
            "topic": topic,
            "paused": it.is_paused,
            "next": it.next,
            "last": it.last,
            "skipped": it.skipped,
            "error": it.error,
        })
    })
}

pub(super) fn pause(call: &mut Call) -> Started {
    let (schedules, name) = named(call)?;
    run(async move { Ok(schedules.pause(&name).await?) })
}

pub(super) fn resume(call: &mut Call) -> Started {
    let (schedules, name) = named(call)?;
    run(async move { Ok(schedules.resume(&name).await?) })
}

pub(super) fn delete(call: &mut Call) -> Started {
    let (schedules, name) = named(call)?;
    run(async move { Ok(schedules.delete(&name).await?) })
}
