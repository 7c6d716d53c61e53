//! Jobs that run once for each period, under the exclusive lock of their name.
//!
//! Invariants: only the lock's holder begins or completes a run, and only a period that has begun is completed. A
//! completed period is never due again, whatever the clock does: time only decides when the next one is.

use super::{
    Locks,
    command::HoldRef,
    mode::Mode,
    record::LockRecord,
    reply::{LockRefusal, LockReply, Refusal, Reply},
    schedule::{JobProgress, Schedule},
};
use crate::types::id::Timestamp;

impl Locks {
    pub(super) fn begin_run(
        &mut self,
        hold: &HoldRef,
        schedule: Schedule,
        now: Timestamp,
    ) -> Result<Reply, Refusal> {
        let (period, current) = (schedule.period.0.max(1), schedule.start_of(now));
        let mut job = self.held_job(hold)?.unwrap_or(JobProgress {
            first: current,
            begun: current,
            length: schedule.period,
            completed: None,
            completed_end: current,
        });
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
            self.put_record(&hold.name, LockRecord::Job(job))?;
        }
        Ok(Reply::Lock(LockReply::NextRun {
            start,
            wait: start.since(now),
            skipped: (start.0 - next) / period,
        }))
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
            Some(LockRecord::Job(job)) => Some(*job),
            Some(LockRecord::Semaphore { .. }) | None => None,
        })
    }
}
