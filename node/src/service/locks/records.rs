//! The operations on hold limits, jobs and the sizes of semaphores.
//!
//! Invariant: each checks every bound that decoding its command checks, and is safe to repeat without a serial.

use std::{ops::RangeInclusive, sync::Arc};

use lockstep_model::{
    Answer, LockAnswer, LockCommand, LockName, LockQuery, LockReply, Millis, Query, Reply,
    Timestamp,
    locks::{
        command::{HoldRef, MAX_HOLD_RANGE},
        mode::MAX_PERMITS,
        record::LockRecord,
        schedule::{JobProgress, PERIOD_RANGE, Schedule, Timing},
    },
    page::Page,
};
use lockstep_proto::lock::v1 as pb;

use super::{
    convert,
    periods::{self, PeriodRequest},
    service::{LockServer, page_start},
    stream::session_id,
};
use crate::{
    auth::Call,
    cluster::{
        fan_out::everywhere,
        router::{RouteError, Router, unexpected},
    },
    error::fault::Fault,
    service::{calendar, readable},
};

impl LockServer {
    pub(super) async fn limit_hold(
        &self,
        call: &Call,
        request: pb::LimitHoldRequest,
    ) -> Result<pb::LimitHoldResponse, Fault> {
        self.check_owner(call, request.session_id, &request.session_secret)
            .await?;
        let hold = hold_ref(request.session_id, &request.name, request.token)?;
        let max_hold = millis("max_hold_ms", request.max_hold_ms, MAX_HOLD_RANGE)?;
        let name = hold.name.clone();
        self.commit(&name, LockCommand::LimitHold { hold, max_hold })
            .await?;
        Ok(pb::LimitHoldResponse {})
    }

    pub(super) async fn begin_run(
        &self,
        call: &Call,
        request: pb::BeginRunRequest,
    ) -> Result<pb::BeginRunResponse, Fault> {
        self.check_owner(call, request.session_id, &request.session_secret)
            .await?;
        let hold = hold_ref(request.session_id, &request.name, request.token)?;
        let name = hold.name.clone();
        let schedule = match request.cron.is_empty() {
            true => periodic(&request)?,
            false => Box::pin(self.by_calendar(&name, request)).await?,
        };
        let period = match &schedule {
            Timing::Every(fixed) | Timing::FromNext(fixed) => fixed.period,
            Timing::Calendar(period) => period.length,
        };
        let reply = self
            .commit(&name, LockCommand::BeginRun { hold, schedule })
            .await?;
        let Reply::Lock(LockReply::NextRun {
            start,
            wait,
            skipped,
        }) = reply
        else {
            return Err(unexpected(&reply).into());
        };
        Ok(pb::BeginRunResponse {
            start_ms: start.0,
            wait_ms: wait.0,
            skipped,
            period_ms: period.0,
        })
    }

    async fn by_calendar(
        &self,
        name: &LockName,
        request: pb::BeginRunRequest,
    ) -> Result<Timing, Fault> {
        if request.period_ms > 0 || request.offset_ms > 0 {
            let words = "replaces period_ms and offset_ms: give only one of the two";
            return Err(Fault::invalid("cron", words));
        }
        let wanted = PeriodRequest {
            calendar: calendar::calendar(request.cron, request.time_zone),
            catch_up: calendar::check_catch_up(request.catch_up)?,
            start_with_next: request.start_with_next,
        };
        let router = self.router()?;
        let job = progress(&router, name).await?;
        let period = periods::next(wanted, job.as_ref(), self.clock.now(&router).await?)?;
        Ok(Timing::Calendar(Box::new(period)))
    }

    pub(super) async fn complete_run(
        &self,
        call: &Call,
        request: pb::CompleteRunRequest,
    ) -> Result<pb::CompleteRunResponse, Fault> {
        self.check_owner(call, request.session_id, &request.session_secret)
            .await?;
        let hold = hold_ref(request.session_id, &request.name, request.token)?;
        if request.start_ms == 0 {
            return Err(Fault::invalid(
                "start_ms",
                "must be the one that BeginRun gave",
            ));
        }
        let (name, start) = (hold.name.clone(), Timestamp(request.start_ms));
        self.commit(&name, LockCommand::CompleteRun { hold, start })
            .await?;
        Ok(pb::CompleteRunResponse {})
    }

    pub(super) async fn resize_semaphore(
        &self,
        _: &Call,
        request: pb::ResizeSemaphoreRequest,
    ) -> Result<pb::ResizeSemaphoreResponse, Fault> {
        let (name, size) = (convert::name("name", &request.name)?, request.size);
        if !(1..=MAX_PERMITS).contains(&size) {
            return Err(Fault::invalid(
                "size",
                format!("must be 1 to {MAX_PERMITS}"),
            ));
        }
        self.commit(&name.clone(), LockCommand::Resize { name, size })
            .await?;
        Ok(pb::ResizeSemaphoreResponse {})
    }

    pub(super) async fn delete_lock_record(
        &self,
        _: &Call,
        request: pb::DeleteLockRecordRequest,
    ) -> Result<pb::DeleteLockRecordResponse, Fault> {
        let name = convert::name("name", &request.name)?;
        self.commit(&name.clone(), LockCommand::DeleteRecord { name })
            .await?;
        Ok(pb::DeleteLockRecordResponse {})
    }

    pub(super) async fn list_lock_records(
        &self,
        call: &Call,
        request: pb::ListLockRecordsRequest,
    ) -> Result<pb::ListLockRecordsResponse, Fault> {
        let limit = convert::page_size(request.page_size)?;
        page_start(&request.prefix, &request.page_token)?;
        let router = self.router()?;
        let (prefix, after) = (request.prefix.as_str(), request.page_token.as_str());
        let fetch = |after: String, limit| {
            fetch_records(&router, prefix, LockName::new(&after).ok(), limit)
        };
        let page = readable::page(call.access(), (prefix, after, limit), name_of, fetch).await?;
        let last = page.rows.last().filter(|_| page.more);
        Ok(pb::ListLockRecordsResponse {
            next_page_token: last.map(|(name, _)| name.to_string()).unwrap_or_default(),
            records: page.rows.iter().map(to_wire).collect(),
        })
    }

    async fn commit(&self, name: &LockName, command: LockCommand) -> Result<Reply, Fault> {
        let router = self.router()?;
        let shard = router.directory().shard_of_lock(name);
        let reply = router.command(shard, command.into()).await?;
        if let Reply::Refused(refusal) = reply {
            return Err(refusal.into());
        }
        Ok(reply)
    }
}

fn periodic(request: &pb::BeginRunRequest) -> Result<Timing, Fault> {
    if !request.time_zone.is_empty() {
        return Err(Fault::invalid("time_zone", "needs a cron expression"));
    }
    let period = millis("period_ms", request.period_ms, PERIOD_RANGE)?;
    let offsets = Millis(0)..=Millis(period.0 - 1);
    let schedule = Schedule {
        period,
        offset: millis("offset_ms", request.offset_ms, offsets)?,
        catch_up: request.catch_up,
    };
    Ok(match request.start_with_next {
        true => Timing::FromNext(schedule),
        false => Timing::Every(schedule),
    })
}

async fn progress(router: &Router, name: &LockName) -> Result<Option<JobProgress>, Fault> {
    let query = Query::Lock(LockQuery::Records {
        prefix: name.to_string(),
        after: None,
        limit: 1,
    });
    let shard = router.directory().shard_of_lock(name);
    let Answer::Lock(LockAnswer::Records(mut page)) = router.query(shard, query).await? else {
        let what = "it gave another answer to a question about jobs".to_owned();
        return Err(RouteError::Incompatible { what }.into());
    };
    Ok(match page.rows.pop().filter(|(found, _)| found == name) {
        Some((_, LockRecord::Job(job))) => Some(job),
        Some((_, LockRecord::Semaphore { .. })) | None => None,
    })
}

async fn fetch_records(
    router: &Arc<Router>,
    prefix: &str,
    after: Option<LockName>,
    limit: u32,
) -> Result<Page<(LockName, LockRecord)>, Fault> {
    let query = Query::Lock(LockQuery::Records {
        prefix: prefix.to_owned(),
        after,
        limit,
    });
    let mut pages = Vec::new();
    for (_, answer) in everywhere(router, &query).await? {
        if let Answer::Lock(LockAnswer::Records(page)) = answer {
            pages.push(page);
        }
    }
    Ok(Page::merge(pages, limit, |(name, _)| name.clone()))
}

fn name_of((name, _): &(LockName, LockRecord)) -> &str {
    name.as_str()
}

fn hold_ref(session: u64, name: &str, token: u64) -> Result<HoldRef, Fault> {
    Ok(HoldRef {
        session: session_id(session)?,
        name: convert::name("name", name)?,
        token: convert::token("token", token)?,
    })
}

fn millis(field: &str, value: u64, range: RangeInclusive<Millis>) -> Result<Millis, Fault> {
    if range.contains(&Millis(value)) {
        return Ok(Millis(value));
    }
    let (Millis(min), Millis(max)) = range.into_inner();
    Err(Fault::invalid(
        field,
        format!("must be {min} to {max} milliseconds"),
    ))
}

fn to_wire((name, record): &(LockName, LockRecord)) -> pb::LockRecord {
    let name = name.to_string();
    match record {
        LockRecord::Job(job) => pb::LockRecord {
            name,
            size: 0,
            completed_ms: job.completed.map_or(0, |start| start.0),
            period_ms: job.length.0,
            begun_ms: job.begun.0,
            due_ms: job.completed_end.0,
            cron: job.calendar.iter().map(|it| &*it.cron).collect(),
            time_zone: job.calendar.iter().map(|it| &*it.time_zone).collect(),
        },
        LockRecord::Semaphore { size } => pb::LockRecord {
            name,
            size: *size,
            ..pb::LockRecord::default()
        },
    }
}
