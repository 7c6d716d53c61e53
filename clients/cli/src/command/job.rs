//! `job run` and `job skip`: runs a command once for each period, across machines.
//!
//! Invariant: a period is completed only if its command exited with 0 under the job's lock, or if it is skipped.

mod list;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lockstep_client::{
    AcquireError, Client, Job, JobRun, LockRecord, Session, SessionOptions, SessionState,
};
use serde_json::json;
use tokio::time::sleep;

use super::{
    supervise::Supervision,
    wait::{close, open},
};
use crate::{
    args::{JobAction, JobOptions, JobSchedule},
    child::signals::Signals,
    exit::{self, Failure},
    output::Output,
    span::show_age,
};

/// Does what the action says; the exit code.
pub(crate) async fn act(
    client: &Client,
    action: JobAction,
    output: &Output,
) -> Result<u8, Failure> {
    match action {
        JobAction::Run(options) => Box::pin(run(client, &options, output)).await,
        JobAction::Ls { prefix, limit } => {
            list::list(client, &prefix, limit, output).await?;
            Ok(exit::OK)
        }
        JobAction::Skip(schedule) => {
            let session = client.open_session(SessionOptions::default()).await?;
            let skipped = Box::pin(skip(client, &session, &schedule, output)).await;
            close(&session, output).await;
            skipped.map(|()| exit::OK)
        }
    }
}

async fn skip(
    client: &Client,
    session: &Session,
    schedule: &JobSchedule,
    output: &Output,
) -> Result<(), Failure> {
    let before = job_record(client, &schedule.name).await?;
    check_schedule(&before, schedule)?;
    // A job that waits for its first period must go on waiting.
    let Some(run) = job(session, schedule).start_with_next(true).due().await? else {
        return Err(Failure::Other("no period is due".to_owned()));
    };
    // It has waited for a run that was under way.
    if job_record(client, &schedule.name).await?.completed != before.completed {
        let words = "the job has just completed a period, so none was skipped";
        return Err(Failure::Other(words.to_owned()));
    }
    let start = run.period().start;
    let age = show_age(start);
    run.complete()
        .await
        .map_err(|error| Failure::Other(format!("the skip was not confirmed: {error}")))?;
    output.hint(format_args!("skipped the period that began {age} ago"));
    output.changed(&json!({"name": schedule.name, "skipped_ms": unix_ms(start)}))
}

fn unix_ms(at: SystemTime) -> u128 {
    at.duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_millis()
}

/// Completing a period of another schedule would stop the job until that period ends.
fn check_schedule(record: &LockRecord, schedule: &JobSchedule) -> Result<(), Failure> {
    let (Some(every), Some(start)) = (record.every, record.begun.or(record.due)) else {
        let words = "the nodes do not report the job's schedule: upgrade them first";
        return Err(Failure::Other(words.to_owned()));
    };
    let last = match record.cron.as_deref().zip(record.time_zone.as_deref()) {
        Some((cron, zone)) => cron_options(cron, zone),
        None => period_options(every, unix_ms(start) % every.as_millis().max(1)),
    };
    let given = match &schedule.cron {
        Some(cron) => cron_options(cron, schedule.time_zone.as_deref().unwrap_or("UTC")),
        None => period_options(
            schedule.every.unwrap_or_default(),
            schedule.offset.as_millis(),
        ),
    };
    if given == last {
        return Ok(());
    }
    Err(Failure::Other(format!(
        "job {:?} last ran with `{last}`: give that schedule",
        record.name
    )))
}

fn cron_options(cron: &str, time_zone: &str) -> String {
    format!("--cron '{cron}' --time-zone {time_zone}")
}

fn period_options(every: Duration, offset_ms: u128) -> String {
    let (every, offset) = (exact_span(every.as_millis()), exact_span(offset_ms));
    format!("--every {every} --offset {offset}")
}

/// Milliseconds in the largest unit that loses nothing.
fn exact_span(ms: u128) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m")];
    let (length, unit) = match units.into_iter().find(|it| ms.is_multiple_of(it.0)) {
        Some(unit) if ms > 0 => unit,
        Some(_) | None if ms.is_multiple_of(1_000) => (1_000, "s"),
        Some(_) | None => (1, "ms"),
    };
    format!("{}{unit}", ms / length)
}

/// Fails for a name that is no job, so that a typo does not create one.
async fn job_record(client: &Client, name: &str) -> Result<LockRecord, Failure> {
    let page = client.list_lock_records(name, 1, "").await?;
    match page.items.into_iter().next() {
        Some(record) if record.name == name && record.size.is_none() => Ok(record),
        Some(_) | None => Err(Failure::Other(format!(
            "there is no job {name:?}: `lockstepctl job ls` lists them"
        ))),
    }
}

/// The period that was begun last, and how often in a row.
#[derive(Default)]
struct Attempts {
    period: Option<SystemTime>,
    length: Option<Duration>,
    count: u32,
}

/// Runs periods until a signal ends it, or as `--once` says; the exit code.
async fn run(client: &Client, options: &JobOptions, output: &Output) -> Result<u8, Failure> {
    let (mut signals, mut attempts) = (Signals::listen()?, Attempts::default());
    loop {
        let ended = in_new_session(client, options, &mut attempts, &mut signals, output).await;
        if options.once || signals.ended_by().is_some() {
            return ended;
        }
        let cause = match ended {
            Ok(code) => format!("the command exited with {code}"),
            Err(failure @ (Failure::Unreachable(_) | Failure::LockLost(_))) => failure.to_string(),
            Err(failure) => return Err(failure),
        };
        output.hint(format_args!("{cause}; trying again"));
        let length = attempts.length.or(options.schedule.every);
        let pause = Job::retry_pause(length.unwrap_or(Duration::MAX), attempts.count);
        interruptible(sleep(pause), &mut signals).await?;
    }
}

async fn interruptible<T>(
    work: impl Future<Output = T>,
    signals: &mut Signals,
) -> Result<T, Failure> {
    tokio::select! {
        biased;
        signal = signals.ending() => Err(Failure::Interrupted { signal }),
        done = work => Ok(done),
    }
}

async fn in_new_session(
    client: &Client,
    options: &JobOptions,
    attempts: &mut Attempts,
    signals: &mut Signals,
    output: &Output,
) -> Result<u8, Failure> {
    let Some(program) = options.supervised.command.first() else {
        return Err(Failure::Usage("no command is given".to_owned()));
    };
    let session = interruptible(open(client, options.supervised.ttl, program), signals).await??;
    let ended = Box::pin(run_periods(&session, options, attempts, signals, output)).await;
    if let SessionState::Alive { .. } = session.state() {
        close(&session, output).await;
    }
    ended
}

/// Goes on until a run fails.
async fn run_periods(
    session: &Session,
    options: &JobOptions,
    attempts: &mut Attempts,
    signals: &mut Signals,
    output: &Output,
) -> Result<u8, Failure> {
    while signals.ended_by().is_none() {
        let Some(run) = interruptible(next_run(session, options), signals).await?? else {
            output.progress("no further period is due");
            break;
        };
        let period = run.period();
        if attempts.period.replace(period.start) != Some(period.start) {
            attempts.count = 0;
        }
        attempts.count = attempts.count.saturating_add(1);
        attempts.length = Some(period.length);
        if period.skipped > 0 {
            output.hint(format_args!(
                "skipping {} periods that are too old for --catch-up",
                period.skipped
            ));
        }
        let start = period.start.duration_since(UNIX_EPOCH).unwrap_or_default();
        let environment = vec![
            ("LOCKSTEP_LOCK", options.schedule.name.clone()),
            ("LOCKSTEP_PERIOD_MS", start.as_millis().to_string()),
        ];
        let supervision = Supervision {
            terms: &options.supervised,
            what: format!("job {:?}", options.schedule.name),
            session,
            token: run.token(),
            time_left: &|| run.time_left(),
        };
        let code = supervision.run(environment, signals).await?;
        if code != exit::OK {
            return Ok(code);
        }
        run.complete().await.map_err(|error| {
            Failure::LockLost(format!("the run's completion was not confirmed: {error}"))
        })?;
    }
    Ok(exit::OK)
}

fn job(session: &Session, schedule: &JobSchedule) -> Job {
    let job = match &schedule.cron {
        Some(cron) => session.cron_job(&schedule.name, cron),
        None => session.job(&schedule.name, schedule.every.unwrap_or_default()),
    };
    job.offset(schedule.offset)
        .time_zone(schedule.time_zone.clone().unwrap_or_default())
        .catch_up(schedule.catch_up)
}

async fn next_run(session: &Session, options: &JobOptions) -> Result<Option<JobRun>, Failure> {
    let mut job = job(session, &options.schedule).start_with_next(options.start_with_next);
    if let Some(limit) = options.supervised.max_hold {
        job = job.max_hold(limit);
    }
    let next = if options.once {
        job.due().await
    } else {
        job.next().await.map(Some)
    };
    match next {
        Err(lost @ AcquireError::SessionLost(_)) => Err(Failure::Unreachable(lost.to_string())),
        other => Ok(other?),
    }
}
