//! How the clients of every benchmark are run and timed.
//!
//! Invariants: only what ends within the measured time counts, and an error at any client ends the
//! run, so that no figure hides one.

use std::time::Duration;

use anyhow::{Context, ensure};
use hdrhistogram::Histogram;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};

/// The shortest time that is told apart, in nanoseconds: far below a fsync.
const FINEST: u64 = 1_000;
/// The longest, in nanoseconds: ten minutes, more than a message waits behind any backlog.
const LONGEST: u64 = 600_000_000_000;
/// Significant digits of what is kept.
const DIGITS: u8 = 3;
/// How long the clients may take to end after their time. Each has one request to finish and perhaps a session
/// to close, and behind all others of the largest scenario that takes seconds.
const END_LIMIT: Duration = Duration::from_secs(60);

/// Times in nanoseconds.
pub type Times = Histogram<u64>;
pub(crate) type Clients = JoinSet<anyhow::Result<()>>;

/// How long a scenario runs.
#[derive(Clone, Copy, Debug)]
pub struct Span {
    /// Not measured: connections open, sessions become known to the shards, caches fill.
    pub warmup: Duration,
    /// Measured.
    pub measured: Duration,
}

/// When a run starts, and from when to when it is measured.
#[derive(Clone, Copy)]
pub(crate) struct Window {
    pub(crate) start: Instant,
    begin: Instant,
    pub(crate) end: Instant,
}

impl Window {
    pub(crate) fn from_now(span: Span) -> Self {
        let start = Instant::now();
        let begin = start + span.warmup;
        Self {
            start,
            begin,
            end: begin + span.measured,
        }
    }

    /// Records how long something took that ended `now`, if that is in the measured time.
    pub(crate) fn record(self, times: &mut Times, now: Instant, took: Duration) {
        if (self.begin..self.end).contains(&now) {
            times.saturating_record(nanos(took));
        }
    }

    /// In which of so many equal parts of the measured time `now` lies, from 0.
    pub(crate) fn part_at(self, now: Instant, parts: usize) -> Option<usize> {
        (self.begin..self.end).contains(&now).then(|| {
            let (passed, whole) = (now - self.begin, self.end - self.begin);
            (passed.as_nanos() * parts as u128 / whole.as_nanos()) as usize
        })
    }

    /// Lets the clients run. The measured seconds, and a `sample` from before and from after them.
    pub(crate) async fn measure<T>(
        self,
        clients: &mut Clients,
        sample: impl AsyncFn() -> anyhow::Result<T>,
    ) -> anyhow::Result<(f64, T, T)> {
        undisturbed(clients, self.begin).await?;
        let seconds = (self.end - self.begin).as_secs_f64();
        let before = sample().await?;
        undisturbed(clients, self.end).await?;
        Ok((seconds, before, sample().await?))
    }

    /// Waits until all clients have ended.
    pub(crate) async fn finish(self, clients: &mut Clients) -> anyhow::Result<()> {
        while let Some(ended) = timeout_at(self.end + END_LIMIT, clients.join_next())
            .await
            .with_context(|| format!("a client did not end {END_LIMIT:?} after its time"))?
        {
            ended.context("a client panicked")??;
        }
        Ok(())
    }
}

/// Waits until then. No client ends before by itself.
pub(crate) async fn undisturbed(clients: &mut Clients, until: Instant) -> anyhow::Result<()> {
    tokio::select! {
        () = sleep_until(until) => Ok(()),
        Some(ended) = clients.join_next() => {
            ended.context("a client panicked")??;
            // One that looks at the clock may notice the end before the timer does.
            ensure!(Instant::now() >= until, "a client ended before its time");
            Ok(())
        }
    }
}

pub(crate) fn times() -> anyhow::Result<Times> {
    Ok(Histogram::new_with_bounds(FINEST, LONGEST, DIGITS)?)
}

pub(crate) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_before_and_after_the_window_do_not_count() {
        let window = Window::from_now(Span {
            warmup: Duration::from_secs(1),
            measured: Duration::from_secs(3),
        });
        let parts = [999, 1_000, 2_000, 3_999, 4_000]
            .map(|millis| window.part_at(window.start + Duration::from_millis(millis), 3));
        assert_eq!(parts, [None, Some(0), Some(1), Some(2), None]);
    }
}
