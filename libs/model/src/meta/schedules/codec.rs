//! The encoding of schedules, which is part of the log, snapshots and backups.
//!
//! Invariant: a tag keeps its meaning for ever, and what is decoded is within its bounds.

use super::{
    Definition, MAX_ERROR_BYTES, MAX_MESSAGE_BYTES, MAX_SCHEDULES, Progress, ScheduleChange,
    ScheduleRecord, ScheduleRefusal, Schedules, Target, Template,
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, count_within, fields, tagged, within},
    types::calendar::MAX_CATCH_UP,
};

fields!(ScheduleRecord {
    name,
    id,
    revision,
    manager,
    maker,
    definition,
    is_paused,
    progress,
});

fields!(Definition {
    calendar,
    target,
    message,
    catch_up: within("number of missed times", 0..=MAX_CATCH_UP),
});

tagged!(Target, "target of a schedule", {
    1 => Queue(name),
    2 => Topic(name),
});

fields!(Template {
    data: count_within("length of a schedule's message", 0..=MAX_MESSAGE_BYTES),
    key,
    priority,
    ttl,
    headers,
    content_type,
} check check_template);

fn check_template(template: &Template) -> Result<(), DecodeError> {
    let what = "a schedule's message that is out of its bounds";
    let checked = template.fits().then_some(());
    checked.ok_or(DecodeError::Inconsistent { what })
}

fields!(Progress {
    next,
    last,
    skipped,
    error: count_within("length of a schedule's error", 0..=MAX_ERROR_BYTES),
});

tagged!(ScheduleChange, "change of schedules", {
    1 => Put { name, id, manager, maker, definition, paused, next },
    2 => Pause { name },
    3 => Resume { name, calendar, next },
    4 => Delete { name, manager },
    5 => Advance { name, id, revision, progress },
});

tagged!(ScheduleRefusal, "refusal about schedules", {
    1 => NoSuchSchedule { name },
    2 => Managed { name, by },
    3 => TooManySchedules,
});

impl Encode for Schedules {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.0.encode_into(out);
    }
}

impl Decode for Schedules {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let count = count_within("number of schedules", 0..=MAX_SCHEDULES);
        let schedules = Self(count(input)?);
        if schedules.0.iter().any(|(name, it)| *name != it.name) {
            let what = "a schedule under another name";
            return Err(DecodeError::Inconsistent { what });
        }
        Ok(schedules)
    }
}
