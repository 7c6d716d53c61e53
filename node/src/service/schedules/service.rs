//! The bodies of the operations in `entry.rs`.
//!
//! Invariant: a schedule publishes with nobody calling, so its changes are audited like administration.

use lockstep_model::{
    MetaQuery, Timestamp,
    calendar::Calendar,
    meta::schedules::{ScheduleChange, ScheduleRecord, Target},
    queue::ScheduleId,
};
use lockstep_proto::queue::v1 as pb;
use serde_json::{Value, json};

use super::{ask, change, convert, look_up};
use crate::{
    auth::{Call, Service, Verb},
    cluster::{router::Router, wall_time::CalendarClock},
    error::fault::Fault,
    service::{
        calendar::Times,
        context::EntryPoint,
        queues::{
            convert::{limit, name},
            definitions, topics,
        },
        readable,
    },
};

/// Serves clients' schedules.
pub struct ScheduleServer {
    pub(super) entry: EntryPoint,
    pub(super) clock: CalendarClock,
}

impl ScheduleServer {
    pub(super) async fn put_schedule(
        &self,
        call: &Call,
        request: pb::PutScheduleRequest,
    ) -> Result<pb::PutScheduleResponse, Fault> {
        let name = name("name", &request.name)?;
        let definition = convert::definition(request.spec.unwrap_or_default())?;
        let (manager, router) = (convert::manager(request.manager)?, self.entry.router()?);
        let next = self.next(&router, &definition.calendar).await?;
        // A mistyped name would otherwise show only at the first time.
        match &definition.target {
            Target::Queue(queue) => drop(definitions::look_up(&router, queue).await?),
            Target::Topic(topic) => drop(topics::look_up(&router, topic.clone()).await?),
        }
        let (target, cron) = (definition.target.name().as_str(), &definition.calendar.cron);
        let logged = json!({"name": request.name, "target": target, "cron": cron});
        let rights = [(Verb::Publish, target)];
        let put = ScheduleChange::Put {
            name,
            id: ScheduleId(rand::random()),
            manager,
            maker: call.access().maker(Service::Queue, &rights),
            definition,
            paused: request.paused,
            next,
        };
        audited(&router, call, logged, put).await
    }

    pub(super) async fn get_schedule(
        &self,
        _: &Call,
        request: pb::GetScheduleRequest,
    ) -> Result<pb::GetScheduleResponse, Fault> {
        let (name, router) = (name("name", &request.name)?, self.entry.router()?);
        let schedule = Some(convert::schedule(look_up(&router, &name).await?, true));
        Ok(pb::GetScheduleResponse { schedule })
    }

    pub(super) async fn list_schedules(
        &self,
        call: &Call,
        request: pb::ListSchedulesRequest,
    ) -> Result<pb::ListSchedulesResponse, Fault> {
        let limit = limit("page_size", request.page_size, 100)?;
        let router = &self.entry.router()?;
        let fetch = |token: String, limit| async move {
            let after = (!token.is_empty()).then(|| name("page_token", &token));
            let after = after.transpose()?;
            ask(router, MetaQuery::Schedules { after, limit }).await
        };
        let range = ("", request.page_token.as_str(), limit);
        let page = readable::page(call.access(), range, name_of, fetch).await?;
        let last = page.rows.last().filter(|_| page.more);
        let next_page_token = last.map_or("", name_of).to_owned();
        let schedules = page.rows.into_iter().map(|it| convert::schedule(it, false));
        Ok(pb::ListSchedulesResponse {
            schedules: schedules.collect(),
            next_page_token,
        })
    }

    pub(super) async fn pause_schedule(
        &self,
        call: &Call,
        request: pb::PauseScheduleRequest,
    ) -> Result<pb::PauseScheduleResponse, Fault> {
        let (name, router) = (name("name", &request.name)?, self.entry.router()?);
        let logged = json!({"name": request.name});
        audited(&router, call, logged, ScheduleChange::Pause { name }).await
    }

    pub(super) async fn resume_schedule(
        &self,
        call: &Call,
        request: pb::ResumeScheduleRequest,
    ) -> Result<pb::ResumeScheduleResponse, Fault> {
        let (name, router) = (name("name", &request.name)?, self.entry.router()?);
        let calendar = look_up(&router, &name).await?.definition.calendar;
        let resume = ScheduleChange::Resume {
            name,
            next: self.next(&router, &calendar).await?,
            calendar,
        };
        audited(&router, call, json!({"name": request.name}), resume).await
    }

    pub(super) async fn delete_schedule(
        &self,
        call: &Call,
        request: pb::DeleteScheduleRequest,
    ) -> Result<pb::DeleteScheduleResponse, Fault> {
        let name = name("name", &request.name)?;
        let (manager, router) = (convert::manager(request.manager)?, self.entry.router()?);
        // A mistyped name must not look like a deletion.
        look_up(&router, &name).await.map_err(Fault::of_deletion)?;
        let delete = ScheduleChange::Delete { name, manager };
        audited(&router, call, json!({"name": request.name}), delete).await
    }

    async fn next(&self, router: &Router, calendar: &Calendar) -> Result<Timestamp, Fault> {
        let now = self.clock.now(router).await?;
        Times::new(calendar, now)?.after(now)
    }
}

async fn audited<R: Default>(
    router: &Router,
    call: &Call,
    logged: Value,
    wanted: ScheduleChange,
) -> Result<R, Fault> {
    let audit = call.access().audit(|| logged);
    let changed = change(router, wanted).await;
    audit.finish(&changed);
    changed.map(|()| R::default())
}

fn name_of(record: &ScheduleRecord) -> &str {
    record.name.as_str()
}
