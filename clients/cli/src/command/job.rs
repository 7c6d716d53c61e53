//! `job run`: runs a command once for each period, across machines.
//!
//! Invariant: a period is completed only if its command exited with 0 under the job's lock.

use std::time::UNIX_EPOCH;

use lockstep_client::{AcquireError, Client, Job, JobRun, Session, SessionState};
use tokio::time::sleep;

use super::{
    supervise::Supervision,
    wait::{close, open},
};
use crate::{
    args::JobOptions,
    child::signals::Signals,
    exit::{self, Failure},
    output::Output,
};

/// Runs periods until a signal ends it, or as `--once` says; the exit code.
pub(crate) async fn run(
    client: &Client,
    options: &JobOptions,
    output: &Output,
) -> Result<u8, Failure> {
    let mut signals = Signals::listen()?;
    loop {
        let ended = in_new_session(client, options, &mut signals, output).await;
        if options.once || signals.ended_by().is_some() {
            return ended;
        }
        let cause = match ended {
            Ok(code) => format!("the command exited with {code}"),
            Err(failure @ (Failure::Unreachable(_) | Failure::LockLost(_))) => failure.to_string(),
            Err(failure) => return Err(failure),
        };
        output.hint(format_args!("{cause}; trying again"));
        interruptible(sleep(options.every.min(Job::RETRY_PAUSE)), &mut signals).await?;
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
    signals: &mut Signals,
    output: &Output,
) -> Result<u8, Failure> {
    let Some(program) = options.supervised.command.first() else {
        return Err(Failure::Usage("no command is given".to_owned()));
    };
    let session = interruptible(open(client, options.supervised.ttl, program), signals).await??;
    let ended = Box::pin(run_periods(&session, options, signals, output)).await;
    if let SessionState::Alive { .. } = session.state() {
        close(&session, output).await;
    }
    ended
}

/// Goes on until a run fails.
async fn run_periods(
    session: &Session,
    options: &JobOptions,
    signals: &mut Signals,
    output: &Output,
) -> Result<u8, Failure> {
    while signals.ended_by().is_none() {
        let Some(run) = interruptible(next_run(session, options), signals).await?? else {
            output.progress("no further period is due");
            break;
        };
        let period = run.period();
        if period.skipped > 0 {
            output.hint(format_args!(
                "skipping {} periods that are too old for --catch-up",
                period.skipped
            ));
        }
        let start = period.start.duration_since(UNIX_EPOCH).unwrap_or_default();
        let environment = vec![
            ("LOCKSTEP_LOCK", options.name.clone()),
            ("LOCKSTEP_PERIOD_MS", start.as_millis().to_string()),
        ];
        let supervision = Supervision {
            terms: &options.supervised,
            what: format!("job {:?}", options.name),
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

async fn next_run(session: &Session, options: &JobOptions) -> Result<Option<JobRun>, Failure> {
    let mut job = session
        .job(&options.name, options.every)
        .offset(options.offset)
        .catch_up(options.catch_up);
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
