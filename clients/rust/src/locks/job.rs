//! Jobs that run once for each period, across all replicas of a program.
//!
//! Invariant: the cluster says which period is due; this machine's clock only times the sleep between two questions.

use std::{
    convert::Infallible,
    fmt,
    ops::ControlFlow,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use lockstep_model::{
    id::{FencingToken, Millis},
    locks::{mode::Mode, schedule::PERIOD_RANGE},
};
use lockstep_proto::lock::v1::{
    BeginRunRequest, CompleteRunRequest, lock_service_client::LockServiceClient,
};
use tokio::time::sleep;

use crate::{
    backoff,
    client::Client,
    error::{AcquireError, Failure, Reason, ReleaseError},
    locks::{
        acquire::{Terms, invalid},
        active_hold::{ActiveHold, hold_facts},
        default_session::SessionSource,
    },
    millis::{millis, to_millis},
    session::Session,
};

/// The longest sleep before the cluster is asked again: bounds the effect of drift and of a suspended machine.
const MAX_SLEEP: Duration = Duration::from_secs(60);
/// The longest pause after a failed run: a job is back soon after its cause is fixed.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(300);

/// The cluster corrects its clock by less than this while the nodes' clocks are right.
const CLOCK_SLACK: Duration = Duration::from_secs(2);

/// A periodic job. Each period is run under the lock of the job's name, and is due until a run of it is completed.
/// So a run that is cut short is repeated: use [`Period::start`] as an idempotency key.
///
/// As with [`Client::lock`], the deadlock detector counts that lock as the calling task's.
#[derive(Clone)]
#[must_use = "a job does nothing until `run`, `next` or `due` is called"]
pub struct Job {
    source: SessionSource,
    name: String,
    /// Zero with a cron expression.
    every: Duration,
    offset: Duration,
    cron: Option<String>,
    time_zone: String,
    start_with_next: bool,
    catch_up: u32,
    max_hold: Option<Duration>,
}

/// The period that a run is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Period {
    /// When it began.
    pub start: SystemTime,
    /// How long it is until the next one begins.
    pub length: Duration,
    /// How many periods before it were too old to be caught up on.
    pub skipped: u64,
    /// The run's fencing token.
    pub token: FencingToken,
}

impl Client {
    /// A job with periods of this length, 100 ms to 366 days, in the session of [`Self::lock`]; see [`Job`].
    pub fn job(&self, name: impl Into<String>, every: Duration) -> Job {
        Job::new(SessionSource::Default(self.clone()), name.into(), every)
    }

    /// A job whose periods last from one time of a cron expression to the next: five fields, such as
    /// `0 2 * * MON-FRI`, or six with the seconds first. The cluster evaluates it, in [`Job::time_zone`].
    pub fn cron_job(&self, name: impl Into<String>, cron: impl Into<String>) -> Job {
        self.job(name, Duration::ZERO).with_cron(cron.into())
    }
}

impl Session {
    /// As [`Client::job`], but it fails once this session is lost.
    pub fn job(&self, name: impl Into<String>, every: Duration) -> Job {
        Job::new(
            SessionSource::Explicit(Arc::clone(self.handle())),
            name.into(),
            every,
        )
    }

    /// As [`Client::cron_job`], but it fails once this session is lost.
    pub fn cron_job(&self, name: impl Into<String>, cron: impl Into<String>) -> Job {
        self.job(name, Duration::ZERO).with_cron(cron.into())
    }
}

impl Job {
    /// The default of [`Self::catch_up`]: covers any failover, and bounds the burst after a long pause.
    pub const DEFAULT_CATCH_UP: u32 = 100;
    /// How long a replica pauses after a first failed run, unless a period is shorter.
    pub const RETRY_PAUSE: Duration = Duration::from_secs(5);

    /// The pause after so many failed runs of one period. It doubles, up to five minutes or that period's length `every`.
    #[must_use]
    pub fn retry_pause(every: Duration, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        let pause = Self::RETRY_PAUSE.saturating_mul(factor);
        pause.min(MAX_RETRY_PAUSE).min(every)
    }

    const fn new(source: SessionSource, name: String, every: Duration) -> Self {
        Self {
            source,
            name,
            every,
            offset: Duration::ZERO,
            cron: None,
            time_zone: String::new(),
            start_with_next: false,
            catch_up: Self::DEFAULT_CATCH_UP,
            max_hold: None,
        }
    }

    fn with_cron(self, cron: String) -> Self {
        let cron = Some(cron);
        Self { cron, ..self }
    }

    /// The time zone of the cron expression, such as `Europe/Berlin`. Default: UTC.
    pub fn time_zone(self, time_zone: impl Into<String>) -> Self {
        let time_zone = time_zone.into();
        Self { time_zone, ..self }
    }

    /// Whether a new job waits for the next period. By default it runs the current one at once.
    pub fn start_with_next(self, start_with_next: bool) -> Self {
        Self {
            start_with_next,
            ..self
        }
    }

    /// Shifts the periods, which otherwise start at multiples of their length in Unix time. Less than that length.
    pub fn offset(self, offset: Duration) -> Self {
        Self { offset, ..self }
    }

    /// How many periods before the current one are still run, oldest first. At most 1,000 with a cron expression.
    pub fn catch_up(self, catch_up: u32) -> Self {
        Self { catch_up, ..self }
    }

    /// Takes a run that hangs away after this time; see [`crate::LockRequest::max_hold`].
    pub fn max_hold(self, limit: Duration) -> Self {
        Self {
            max_hold: Some(limit),
            ..self
        }
    }

    /// Calls `handler` for each period that this replica gets, until the future is dropped. A handler is cancelled if
    /// the lock is lost. Failures are logged, and the period is tried again after [`Self::retry_pause`].
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn run<F, E>(
        &self,
        handler: impl FnMut(Period) -> F,
    ) -> Result<Infallible, AcquireError>
    where
        F: Future<Output = Result<(), E>>,
        E: fmt::Display,
    {
        // This gives it its own waker, and so its own owner: jobs in one `select!` or `join!` do not wait for each other.
        let mut alone = FuturesUnordered::from_iter([self.run_periods(handler)]);
        alone.select_next_some().await
    }

    async fn run_periods<F, E>(
        &self,
        mut handler: impl FnMut(Period) -> F,
    ) -> Result<Infallible, AcquireError>
    where
        F: Future<Output = Result<(), E>>,
        E: fmt::Display,
    {
        let mut failures = 0_u32;
        let mut failed = None;
        loop {
            let run = self.next().await?;
            let (start, length) = (run.start_ms, run.length);
            let work = handler(run.period());
            let work = async { work.await.map_err(|error| error.to_string()) };
            let worked = run
                .run(work)
                .await
                .unwrap_or_else(|loss| Err(loss.to_string()));
            let outcome = match worked {
                Ok(()) => run.complete().await.map_err(|error| error.to_string()),
                Err(error) => {
                    drop(run);
                    Err(error)
                }
            };
            if let Err(error) = outcome {
                tracing::warn!(job = self.name, error, "a run failed");
                let is_again = failed.replace(start) == Some(start);
                failures = if is_again {
                    failures.saturating_add(1)
                } else {
                    1
                };
                sleep(Self::retry_pause(length, failures)).await;
            }
        }
    }

    /// Waits until this replica gets a period to run. Outlasts outages.
    ///
    /// # Errors
    /// If the cluster refuses and would refuse again.
    pub async fn next(&self) -> Result<JobRun, AcquireError> {
        let mut failures = 0;
        loop {
            let pause = match self.begin().await {
                Ok(ControlFlow::Break(run)) => return Ok(run),
                Ok(ControlFlow::Continue(wait)) => {
                    failures = 0;
                    wait.min(MAX_SLEEP)
                }
                Err(error) if self.is_transient(&error) => {
                    if failures == 0 {
                        tracing::warn!(job = self.name, %error, "asking for the next run again");
                    }
                    failures += 1;
                    backoff::pause(failures)
                }
                Err(error) => return Err(error),
            };
            sleep(pause).await;
        }
    }

    /// The oldest period that is due now, if any. Waits for another replica's run, because that may fail.
    ///
    /// # Errors
    /// See [`AcquireError`].
    pub async fn due(&self) -> Result<Option<JobRun>, AcquireError> {
        Ok(self.begin().await?.break_value())
    }

    fn is_transient(&self, error: &AcquireError) -> bool {
        match (error, &self.source) {
            (AcquireError::NoAnswer { .. }, _)
            | (AcquireError::SessionLost(_), SessionSource::Default(_)) => true,
            (AcquireError::Other(refusal), _) => refusal.reason == Reason::StaleToken,
            _ => false,
        }
    }

    /// A run, or the time until the next one.
    async fn begin(&self) -> Result<ControlFlow<JobRun, Duration>, AcquireError> {
        let (period_ms, offset_ms) = (to_millis(self.every), to_millis(self.offset));
        let is_periodic = PERIOD_RANGE.contains(&Millis(period_ms)) && offset_ms < period_ms;
        if !is_periodic && self.cron.as_ref().is_none_or(String::is_empty) {
            return Err(invalid(
                "a job needs a cron expression, or a period of 100 ms to 366 days and an offset less than that",
            ));
        }
        let terms = Terms {
            max_hold: self.max_hold,
            ..Terms::default()
        };
        let granted = self
            .source
            .acquire_one(self.name.clone(), Mode::Exclusive, terms);
        let mut hold = granted.await?.hold;
        let request = BeginRunRequest {
            session_id: hold.session_id().0,
            session_secret: hold.session_secret(),
            name: self.name.clone(),
            token: hold.token().0,
            period_ms,
            offset_ms,
            catch_up: self.catch_up,
            cron: self.cron.clone().unwrap_or_default(),
            time_zone: self.time_zone.clone(),
            start_with_next: self.start_with_next,
        };
        let next = hold.call(LockServiceClient::begin_run, request).await?;
        if next.wait_ms > 0 {
            // If this fails, the lock is lost, or its release goes on in the background.
            let _ = hold.release().await;
            let wait = millis(next.wait_ms);
            if is_periodic && wait > self.every + CLOCK_SLACK {
                // It has a target of its own, which `lockstepctl` shows.
                tracing::warn!(
                    target: "lockstep_client::schedule",
                    "job {:?} is not due for {} s, which is more than a period: its schedule has changed, or a clock was wrong. `lockstepctl lock forget` starts it anew",
                    self.name,
                    wait.as_secs()
                );
            }
            return Ok(ControlFlow::Continue(wait));
        }
        if next.skipped > 0 {
            tracing::warn!(
                job = self.name,
                next.skipped,
                "periods are too old to catch up on"
            );
        }
        Ok(ControlFlow::Break(JobRun {
            hold,
            start_ms: next.start_ms,
            length: millis(next.period_ms).max(self.every),
            skipped: next.skipped,
        }))
    }
}

/// The right to run one period of a [`Job`]. Dropping it leaves the period due.
#[must_use = "the period stays due until `complete` is called"]
pub struct JobRun {
    hold: ActiveHold,
    start_ms: u64,
    length: Duration,
    skipped: u64,
}

impl fmt::Debug for JobRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobRun")
            .field("name", &self.name())
            .field("period", &self.period())
            .finish()
    }
}

impl JobRun {
    hold_facts!();

    /// The period to run.
    #[must_use]
    pub fn period(&self) -> Period {
        Period {
            start: UNIX_EPOCH + millis(self.start_ms),
            length: self.length,
            skipped: self.skipped,
            token: self.token(),
        }
    }

    /// Records that the period is done, so that nobody runs it again, and releases the lock.
    ///
    /// # Errors
    /// If the lock was lost before the cluster confirmed that: the period may be run again.
    pub async fn complete(mut self) -> Result<(), ReleaseError> {
        let request = CompleteRunRequest {
            session_id: self.session_id().0,
            session_secret: self.hold.session_secret(),
            name: self.name().to_owned(),
            token: self.token().0,
            start_ms: self.start_ms,
        };
        loop {
            match self
                .hold
                .call(LockServiceClient::complete_run, request.clone())
                .await
            {
                Ok(_) => break,
                Err(Failure::NoAnswer { .. }) if self.is_held() => {}
                Err(failure) => return Err(failure.into()),
            }
        }
        // The period is done, whatever becomes of the lock.
        let _ = self.hold.release().await;
        Ok(())
    }

    /// Releases the lock, and leaves the period due.
    ///
    /// # Errors
    /// As [`crate::LockGuard::release`].
    pub async fn release(mut self) -> Result<(), ReleaseError> {
        self.hold.release().await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_after_a_failure_doubles_up_to_its_bounds() {
        let pauses = |every| {
            [1, 2, 3, 7, u32::MAX]
                .map(|it| Job::retry_pause(Duration::from_secs(every), it).as_secs())
        };
        assert_eq!(pauses(86_400), [5, 10, 20, 300, 300]);
        assert_eq!(pauses(8), [5, 8, 8, 8, 8]);
    }
}
