//! What the placement driver last saw, for those who ask.
//!
//! Invariant: it is told only while the driver runs here.

use std::time::{Duration, Instant};

use lockstep_model::placement::planner::Plan;
use lockstep_proto::raft::v2 as pb;
use parking_lot::Mutex;

/// Time between two rounds of the driver. A move takes a few rounds.
pub(crate) const ROUND: Duration = Duration::from_millis(500);

/// See the module.
#[derive(Default)]
pub struct Progress {
    last: Mutex<Option<(Instant, pb::PlacementProgress)>>,
}

impl Progress {
    /// What keeps replicas from their places; `None` unless the driver runs here.
    #[must_use]
    pub fn present(&self) -> Option<pb::PlacementProgress> {
        let last = self.last.lock();
        let (at, progress) = last.as_ref()?;
        (at.elapsed() < ROUND * 10).then(|| progress.clone())
    }

    pub(crate) fn set(&self, plan: &Plan) {
        let progress = pb::PlacementProgress {
            obstacles: plan.obstacles.iter().map(ToString::to_string).collect(),
            settled: plan.steps.is_empty() && plan.obstacles.is_empty(),
        };
        *self.last.lock() = Some((Instant::now(), progress));
    }
}
