//! Jobs that run once for each period. A host's loop is: `job.next`, the handler, then `hold.complete`; or after a
//! failure `hold.release` and `job.failed`.
//!
//! Invariant: after a failure this replica pauses, so that another one gets its turn.

use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

use super::{
    hold::{self, Guard},
    locks::{Source, ask},
};
use crate::call::{Call, Named, Reply, Started, run};

struct Job {
    job: lockstep_client::Job,
    every: Duration,
    /// The start of the latest run's period, and how often that period has failed here.
    latest: Mutex<(SystemTime, u32)>,
}

impl Named for Job {
    const NAME: &'static str = "job";
}

impl Job {
    fn begin(&self, run: lockstep_client::JobRun) -> Reply {
        let (mut latest, start) = (self.latest.lock(), run.period().start);
        if latest.0 != start {
            *latest = (start, 0);
        }
        hold::keep(Guard::Run(run))
    }
}

/// `name`, `every`, `offset?`, `catchUp?`, `maxHold?`. Makes a job, without waiting.
pub(super) fn open(call: &mut Call) -> Started {
    let (source, name) = (Source::of(call)?, call.required::<String>("name")?);
    let every = call.required("every")?;
    let job = call.apply("offset", ask!(source, job(name, every)), |it, by| {
        it.offset(by)
    })?;
    let job = call.apply("catchUp", job, |it, periods| it.catch_up(periods))?;
    let job = call.apply("maxHold", job, |it, limit| it.max_hold(limit))?;
    let latest = Mutex::new((SystemTime::UNIX_EPOCH, 0));
    run(async move { Ok(Reply::object(Job { job, every, latest }, ())) })
}

/// Waits until this replica gets a period, through outages too. Makes a hold.
pub(super) fn next(call: &mut Call) -> Started {
    let job = call.this::<Job>()?;
    run(async move { Ok(job.begin(job.wait(job.job.next()).await?)) })
}

/// Makes a hold of the oldest period that is due now, or gives null.
pub(super) fn due(call: &mut Call) -> Started {
    let job = call.this::<Job>()?;
    run(async move {
        let run = job.wait(job.job.due()).await?;
        Ok(run.map_or_else(|| Reply::from(()), |run| job.begin(run)))
    })
}

/// Notes that the latest run has failed, and pauses: the longer, the more often its period has.
pub(super) fn failed(call: &mut Call) -> Started {
    let job = call.this::<Job>()?;
    run(async move {
        let failures = {
            let mut latest = job.latest.lock();
            latest.1 = latest.1.saturating_add(1);
            latest.1
        };
        let pause = lockstep_client::Job::retry_pause(job.every, failures);
        job.while_open(tokio::time::sleep(pause)).await;
        Ok(())
    })
}
