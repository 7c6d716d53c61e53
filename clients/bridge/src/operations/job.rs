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
use crate::{
    Error,
    call::{Call, Named, Reply, Started, run},
};

struct Job {
    job: lockstep_client::Job,
    latest: Mutex<Latest>,
}

/// The period of the latest run.
#[derive(Default)]
struct Latest {
    start: Option<SystemTime>,
    length: Duration,
    /// How often it has failed here.
    failures: u32,
}

impl Named for Job {
    const NAME: &'static str = "job";
}

impl Job {
    fn begin(&self, run: lockstep_client::JobRun) -> Reply {
        let (mut latest, period) = (self.latest.lock(), run.period());
        if latest.start.replace(period.start) != Some(period.start) {
            latest.failures = 0;
        }
        latest.length = period.length;
        hold::keep(Guard::Run(run))
    }
}

/// `name`, `every` with `offset?` or `cron` with `timeZone?`, `startWithNext?`, `catchUp?`, `maxHold?`. Makes a job, without
/// waiting.
pub(super) fn open(call: &mut Call) -> Started {
    let (source, name) = (Source::of(call)?, call.required::<String>("name")?);
    let job = match (call.optional("every")?, call.optional::<String>("cron")?) {
        (Some(every), None) => ask!(source, job(name, every)),
        (None, Some(cron)) => ask!(source, cron_job(name, cron)),
        _ => return Err(Error::invalid("give either every or cron")),
    };
    let job = call.apply("offset", job, lockstep_client::Job::offset)?;
    let job = call.apply("timeZone", job, |it, zone: String| it.time_zone(zone))?;
    let job = job.start_with_next(call.flag("startWithNext")?);
    let job = call.apply("catchUp", job, |it, periods| it.catch_up(periods))?;
    let job = call.apply("maxHold", job, |it, limit| it.max_hold(limit))?;
    let latest = Mutex::default();
    run(async move { Ok(Reply::object(Job { job, latest }, ())) })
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
        let pause = {
            let mut latest = job.latest.lock();
            latest.failures = latest.failures.saturating_add(1);
            lockstep_client::Job::retry_pause(latest.length, latest.failures)
        };
        job.while_open(tokio::time::sleep(pause)).await;
        Ok(())
    })
}
