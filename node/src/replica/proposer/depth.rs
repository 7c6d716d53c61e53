//! How many batches a shard pipelines.
//!
//! Where commits are fast, they wait for processors, and another batch would only add work. Across zones they wait for the
//! network and the disks, and a command that queues behind a batch takes up to twice as long as it has to. The fastest
//! recent commit tells the two apart: unlike the mean, it hardly grows with the load.
//!
//! Invariant: the depth is between 1 and [`MAX_DEPTH`]. It decides only when batches leave, never their order.

use std::time::{Duration, Instant};

/// One batch for each such part of a commit's time: about what an entry costs its replicas.
const TIME_PER_BATCH: Duration = Duration::from_micros(800);
/// More would shorten a command's wait by less than an eighth of a commit.
const MAX_DEPTH: usize = 4;
/// A commit counts for one or two such periods, so that the depth follows replicas that move.
const PERIOD: Duration = Duration::from_secs(60);

/// The fastest commits of this period and the one before.
#[derive(Default)]
pub(super) struct PipelineDepth {
    period_start: Option<Instant>,
    current: Duration,
    previous: Option<Duration>,
}

impl PipelineDepth {
    pub(super) fn record(&mut self, proposed: Instant, applied: Instant) {
        let took = applied - proposed;
        if self
            .period_start
            .is_some_and(|start| applied - start < PERIOD)
        {
            self.current = self.current.min(took);
        } else {
            self.previous = self.period_start.replace(applied).and(Some(self.current));
            self.current = took;
        }
    }

    pub(super) fn get(&self) -> usize {
        let fastest = self.current.min(self.previous.unwrap_or(Duration::MAX));
        (fastest.div_duration_f32(TIME_PER_BATCH) as usize).clamp(1, MAX_DEPTH)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_depth_follows_the_fastest_recent_commit() {
        let (mut depth, start) = (PipelineDepth::default(), Instant::now());
        assert_eq!(depth.get(), 1);
        let commits = [(0, 2_500), (1, 500), (2, 9_000), (61, 9_000), (122, 9_000)];
        let depths = commits.map(|(second, micros)| {
            let proposed = start + Duration::from_secs(second);
            depth.record(proposed, proposed + Duration::from_micros(micros));
            depth.get()
        });
        assert_eq!(depths, [3, 1, 1, 1, MAX_DEPTH]);
    }
}
