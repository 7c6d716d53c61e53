//! Spreads background work over time, so that requests find the cores free.
//!
//! A job works for a few milliseconds, and then rests nine times as long. A low priority would not do: a job would still
//! take a whole core from the node's other threads whenever they pause, and all replicas of a shard get the same job at
//! the same time. The rests shrink as the job falls behind, so a job that needs more than a tenth of a core gets more.
//!
//! Invariant: no job rests once its time is up, the node has written a log budget since it began, or the disk has no
//! room for another. So pacing costs at most that much time and space.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use lockstep_model::codec::Sink;

use super::{commit::stats::StorageStats, volume::space::Space};

/// A job rests after so much work: less than a request takes at its 99th percentile.
const SLICE: Duration = Duration::from_millis(2);
/// A rest is so many times as long as the work before it.
const REST_FACTOR: u32 = 9;
/// The longest rest. Work that seems to have earned more has mostly waited, for the disk or for a core.
const MAX_REST: Duration = Duration::from_millis(100);
/// Work that is counted in bytes reads the clock after so many: about a thousand keys, or a fraction of a slice.
const CHECK_BYTES: usize = 32 << 10;
/// The time for work whose delay costs only disk space.
pub(crate) const SPACE_TIME: Duration = Duration::from_secs(120);
/// The time for reading a captured state, which has writes copy its pages meanwhile. Half of what a leader waits for a
/// digest.
pub(crate) const CAPTURE_TIME: Duration = Duration::from_secs(30);

/// How far a job is behind, in thousandths. At [`Self::FULL`] it takes no rests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lag(u32);

impl Lag {
    pub(crate) const NONE: Self = Self(0);
    pub(crate) const FULL: Self = Self(1_000);

    /// Of a job that has `used` so much of what it is `allowed`.
    pub(crate) fn of(used: u128, allowed: u128) -> Self {
        let part = used.saturating_mul(Self::FULL.0.into()) / allowed.max(1);
        u32::try_from(part).map_or(Self::FULL, |part| Self(part).min(Self::FULL))
    }

    const fn unless(may_rest: bool) -> Self {
        if may_rest { Self::NONE } else { Self::FULL }
    }

    fn rest_after(self, work: Duration) -> Duration {
        let whole = work.saturating_mul(REST_FACTOR).min(MAX_REST);
        whole * (Self::FULL.0 - self.0) / Self::FULL.0
    }
}

/// What all jobs of a node go by. It takes no lock, because RocksDB's threads use it too.
#[derive(Debug)]
pub(crate) struct Pacing {
    space: Arc<Space>,
    stats: Arc<StorageStats>,
    suspensions: AtomicU32,
}

/// No job rests while this exists.
#[derive(Debug)]
pub(crate) struct Suspension(Arc<Pacing>);

impl Drop for Suspension {
    fn drop(&mut self) {
        self.0.suspensions.fetch_sub(1, Relaxed);
    }
}

impl Pacing {
    pub(crate) const fn new(space: Arc<Space>, stats: Arc<StorageStats>) -> Self {
        Self {
            space,
            stats,
            suspensions: AtomicU32::new(0),
        }
    }

    /// The pace of a job that is due now, and runs at full speed after `time`.
    pub(crate) fn begin(self: &Arc<Self>, time: Duration) -> Pace {
        let now = Instant::now();
        Pace {
            pacing: Arc::clone(self),
            time,
            began: now,
            written: self.stats.read().bytes,
            resumed: now,
            unchecked: 0,
        }
    }

    /// Somebody waits for background work, or for what it holds.
    pub(crate) fn suspend(self: &Arc<Self>) -> Suspension {
        self.suspensions.fetch_add(1, Relaxed);
        Suspension(Arc::clone(self))
    }

    /// The storage is closing: no job rests any more.
    pub(crate) fn end(&self) {
        self.suspensions.fetch_add(1, Relaxed);
    }
}

/// Of one job.
#[derive(Debug)]
pub(crate) struct Pace {
    pacing: Arc<Pacing>,
    time: Duration,
    began: Instant,
    /// The bytes that the node had written by then.
    written: u64,
    /// When the present slice began.
    resumed: Instant,
    /// Bytes of work since the clock was read.
    unchecked: usize,
}

impl Pace {
    /// How far the job is behind.
    pub(crate) fn lag(&self) -> Lag {
        let Pacing {
            space,
            stats,
            suspensions,
        } = &*self.pacing;
        if suspensions.load(Relaxed) > 0 || !space.has_spare_room() {
            return Lag::FULL;
        }
        let written = stats.read().bytes.saturating_sub(self.written);
        let by_space = Lag::of(written.into(), space.budget().log.into());
        Lag::of(self.began.elapsed().as_millis(), self.time.as_millis()).max(by_space)
    }

    /// The job goes on after a wait that was no work.
    pub(crate) fn resume(&mut self) {
        self.resumed = Instant::now();
    }

    /// Blocks for a rest, if one is due.
    pub(crate) fn rest(&mut self) {
        self.rest_with(|| Lag::NONE);
    }

    /// The same while the job `may_rest`.
    pub(crate) fn rest_if(&mut self, may_rest: impl FnOnce() -> bool) {
        self.rest_with(|| Lag::unless(may_rest()));
    }

    /// The same after so many more bytes of work. `own` is a lag that only the job knows of.
    pub(crate) fn worked(&mut self, bytes: usize, own: impl FnOnce() -> Lag) {
        self.unchecked = self.unchecked.saturating_add(bytes);
        if self.unchecked >= CHECK_BYTES {
            self.unchecked = 0;
            self.rest_with(own);
        }
    }

    fn rest_with(&mut self, own: impl FnOnce() -> Lag) {
        let work = self.resumed.elapsed();
        if work >= SLICE {
            thread::sleep(self.lag().max(own()).rest_after(work));
            self.resume();
        }
    }

    /// A sink that paces the encoder which writes to it, while the job `may_rest`.
    pub(crate) fn sink<'a>(
        &'a mut self,
        out: &'a mut dyn Sink,
        may_rest: impl Fn() -> bool + 'a,
    ) -> impl Sink + 'a {
        self.resume();
        Paced {
            out,
            pace: self,
            may_rest,
        }
    }
}

struct Paced<'a, F> {
    out: &'a mut dyn Sink,
    pace: &'a mut Pace,
    may_rest: F,
}

impl<F: Fn() -> bool> Sink for Paced<'_, F> {
    fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
        self.pace
            .worked(bytes.len(), || Lag::unless((self.may_rest)()));
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::storage::commit::stats::GroupSize;

    const LOG_BUDGET: u64 = 16 << 20;
    /// So long that a test's own time adds no lag.
    const YEAR: Duration = Duration::from_secs(365 * 86_400);

    /// Of a node with spare room.
    pub(in crate::storage) fn pacing() -> Arc<Pacing> {
        let space = Space::open(&std::env::temp_dir(), Some(LOG_BUDGET)).unwrap();
        Arc::new(Pacing::new(Arc::new(space), Arc::default()))
    }

    #[test]
    fn a_job_takes_a_tenth_of_the_time_and_more_as_it_falls_behind() {
        let rest = |lag, work| Lag::of(lag, 10).rest_after(Duration::from_millis(work));
        let rests = [(0, 2), (5, 2), (10, 2), (u128::MAX, 2), (0, 5_000)];
        let rests = rests.map(|(lag, work)| rest(lag, work).as_millis());
        assert_eq!(rests, [18, 9, 0, 0, 100]);
    }

    #[test]
    fn a_job_falls_behind_with_time_with_writes_and_while_somebody_waits() {
        let pacing = pacing();
        let write = |bytes: u64| {
            let size = GroupSize {
                bytes: bytes as usize,
                ..GroupSize::default()
            };
            pacing.stats.wrote(size, None);
        };
        write(LOG_BUDGET);
        let pace = pacing.begin(YEAR);
        assert_eq!(pace.lag(), Lag::NONE);
        write(LOG_BUDGET / 4);
        let suspension = pacing.suspend();
        assert_eq!(pace.lag(), Lag::FULL);
        drop(suspension);
        assert_eq!(pace.lag(), Lag(250));

        let mut late = pacing.begin(SLICE);
        late.began = late.began.checked_sub(SLICE).unwrap();
        assert_eq!(late.lag(), Lag::FULL);
        pacing.end();
        assert_eq!(pace.lag(), Lag::FULL);
    }

    #[test]
    fn an_encoder_rests_after_a_slice() {
        let mut out = Vec::new();
        let mut pace = pacing().begin(YEAR);
        let began = Instant::now();
        pace.resumed = began.checked_sub(SLICE).unwrap();
        let mut sink = Paced {
            out: &mut out,
            pace: &mut pace,
            may_rest: || true,
        };
        sink.extend_from_slice(&vec![7; CHECK_BYTES]);
        assert!(began.elapsed() >= SLICE * REST_FACTOR);
        assert!(out == vec![7; CHECK_BYTES]);
    }
}
