//! The operations on schedules, and the rights that they need: those of a queue of the schedule's name.
//!
//! Invariant: whoever puts a schedule needs the right to publish to its target too, and has to keep it.

use std::sync::Arc;

use lockstep_proto::queue::v1::{self as pb, schedule_spec::Target};

use super::service::ScheduleServer;
use crate::{
    auth::{Need, Verb},
    cluster::wall_time::CalendarClock,
    error::fault::Fault,
    net::transport::MAX_CLIENT_MESSAGE_BYTES,
    service::{context::EntryPoint, operation::operations},
};

operations! {
    /// The entry to the schedules. Cheap to clone.
    pub struct Schedules(ScheduleServer);
    grpc = "lockstep.queue.v1.ScheduleService", rights = Queue, max_request_bytes = MAX_CLIENT_MESSAGE_BYTES;

    unary PutSchedule put_schedule(pb::PutScheduleRequest) -> pb::PutScheduleResponse:
        Use, |it, need| with_target(need, it), deduplicated;
    unary GetSchedule get_schedule(pb::GetScheduleRequest) -> pb::GetScheduleResponse:
        Read, |it, need| need.name(&it.name);
    unary ListSchedules list_schedules(pb::ListSchedulesRequest) -> pb::ListSchedulesResponse:
        Describe, |it, need| need.listing("", it.readable_only);
    unary PauseSchedule pause_schedule(pb::PauseScheduleRequest) -> pb::PauseScheduleResponse:
        Use, |it, need| need.name(&it.name), deduplicated;
    unary ResumeSchedule resume_schedule(pb::ResumeScheduleRequest) -> pb::ResumeScheduleResponse:
        Use, |it, need| need.name(&it.name), deduplicated;
    unary DeleteSchedule delete_schedule(pb::DeleteScheduleRequest) -> pb::DeleteScheduleResponse:
        Use, |it, need| as_manager(need, &it.name, &it.manager), deduplicated;
}

impl Schedules {
    /// The schedules at this way in.
    #[must_use]
    pub fn new(entry: EntryPoint) -> Self {
        let clock = CalendarClock::default();
        Self(Arc::new(ScheduleServer { entry, clock }))
    }
}

fn with_target(need: &Need<'_>, request: &pb::PutScheduleRequest) -> Result<(), Fault> {
    as_manager(need, &request.name, &request.manager)?;
    match request.spec.as_ref().and_then(|spec| spec.target.as_ref()) {
        Some(Target::Queue(name) | Target::Topic(name)) => need.with(Verb::Publish).name(name),
        None => Ok(()),
    }
}

/// Only an administrator may lock others out, or speak for a manager.
fn as_manager(need: &Need<'_>, name: &str, manager: &str) -> Result<(), Fault> {
    match manager {
        "" => need.name(name),
        _ => need.with(Verb::Admin).name(name),
    }
}
