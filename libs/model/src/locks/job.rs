//! Jobs that run once for each period, under the exclusive lock of their name.
//!
//! Invariants: only the lock's holder begins or completes a run, and only a period that has begun is completed. A
//! completed period is never due again, whatever the clock does: time only decides when the next one is.

use std::sync::Arc;

use super::{
    Locks,
    command::HoldRef,
    mode::Mode,
    record::LockRecord,
    reply::{LockRefusal, LockReply, Refusal, Reply},
    schedule::{CalendarPeriod, JobProgress, Schedule, Timing},
};
use crate::types::id::{Millis, Timestamp};

impl Locks {
    pub(super) fn begin_run(
        &mut self,
        hold: &HoldRef,
        timing: Timing,
        now: Timestamp,
    ) -> Result<Reply, Refusal> {
        let job = self.held_job(hold)?.filter(|job| !job.is_new(now));
        match (timing, job) {
            (Timing::Calendar(period), job) => self.begin_of_calendar(hold, job, *period, now),
            (Timing::Every(schedule) | Timing::FromNext(schedule), Some(job)) => {
                self.begin_periodic(hold, job, schedule, now)
            }
            (Timing::Every(schedule), None) => {
                let job = JobProgress::new(schedule.start_of(now), schedule.period);
                self.begin_periodic(hold, job, schedule, now)
            }
            (Timing::FromNext(schedule), None) => {
                let first = schedule.start_of(now).plus(schedule.period);
                let job = JobProgress::new(first, schedule.period);
                self.put_record(&hold.name, LockRecord::Job(job))?;
                Ok(next_run(first, first.since(now), 0))
            }
        }
    }

    fn begin_of_calendar(
        &mut self,
        hold: &HoldRef,
        job: Option<JobProgress>,
        period: CalendarPeriod,
        now: Timestamp,
    ) -> Result<Reply, Refusal> {
        let (start, is_new) = (period.start, job.is_none());
        let mut job = job.unwrap_or_else(|| JobProgress::new(start, period.length));
        if Some(start) <= job.completed {
            // It was completed after the node had read the progress. The holder asks again.
            let wait = job.completed_end.since(now).max(Millis(1));
            return Ok(next_run(job.completed_end, wait, 0));
        }
        if start <= now {
            job.begun = job.begun.max(start);
        }
        if start <= now || is_new {
            job.length = period.length;
            job.calendar = Some(Arc::new(period.calendar));
            self.put_record(&hold.name, LockRecord::Job(job))?;
        }
        Ok(next_run(start, start.since(now), period.skipped))
    }

    fn begin_periodic(
        &mut self,
        hold: &HoldRef,
        mut job: JobProgress,
        schedule: Schedule,
        now: Timestamp,
    ) -> Result<Reply, Refusal> {
        let (period, current) = (schedule.period.0.max(1), schedule.start_of(now));
        let next = match job.completed {
            Some(completed) => {
                // If the schedule has changed, the nearest start neither repeats that period nor leaves one out.
                let nearest =
                    schedule.start_of(Timestamp(job.completed_end.0.saturating_add(period / 2)));
                nearest
                    .0
                    .max(schedule.start_of(completed).0.saturating_add(period))
            }
            None => schedule.start_of(job.first).0,
        };
        let window = period.saturating_mul(schedule.catch_up.into());
        let start = Timestamp(next.max(current.0.saturating_sub(window)));
        if start <= now {
            job.begun = job.begun.max(start);
            job.length = schedule.period;
            job.calendar = None;
            self.put_record(&hold.name, LockRecord::Job(job))?;
        }
        Ok(next_run(start, start.since(now), (start.0 - next) / period))
    }

    pub(super) fn complete_run(
        &mut self,
        hold: &HoldRef,
        start: Timestamp,
    ) -> Result<Reply, Refusal> {
        let job = self.held_job(hold)?;
        let Some(mut job) = job.filter(|job| start <= job.begun) else {
            let name = hold.name.to_string();
            return Err(LockRefusal::RunNotBegun { name }.into());
        };
        if Some(start) > job.completed {
            job.completed = Some(start);
            job.completed_end = Timestamp(start.0.saturating_add(job.length.0));
        }
        self.put_record(&hold.name, LockRecord::Job(job))?;
        Ok(Reply::Done)
    }

    /// The progress of a job, for the exclusive holder of its lock.
    fn held_job(&mut self, hold: &HoldRef) -> Result<Option<JobProgress>, Refusal> {
        let (_, mode) = self.granted_hold(hold.session, &hold.name, hold.token)?;
        if mode != Mode::Exclusive {
            let name = hold.name.to_string();
            return Err(LockRefusal::WrongMode { name, mode }.into());
        }
        Ok(match self.records.get(&hold.name) {
            Some(LockRecord::Job(job)) => Some(job.clone()),
            Some(LockRecord::Semaphore { .. }) | None => None,
        })
    }
}

const fn next_run(start: Timestamp, wait: Millis, skipped: u64) -> Reply {
    Reply::Lock(LockReply::NextRun {
        start,
        wait,
        skipped,
    })
}
