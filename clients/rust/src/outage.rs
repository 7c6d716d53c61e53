//! Logs that the cluster does not serve a client, whose background tasks would otherwise retry in silence.
//!
//! Invariant: one warning for each outage and one line at its end, however many tasks notice it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;

/// A failover takes less, and is not worth a warning.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// The failures of one task.
pub(crate) struct OutageLog {
    /// How many tasks of the client have failed for longer than [`WARN_AFTER`].
    failing: Arc<AtomicUsize>,
    since: Option<Instant>,
    is_counted: bool,
}

impl OutageLog {
    pub(crate) const fn new(failing: Arc<AtomicUsize>) -> Self {
        Self {
            failing,
            since: None,
            is_counted: false,
        }
    }

    pub(crate) fn failed(&mut self, cause: &str) {
        if self.since.get_or_insert_with(Instant::now).elapsed() < WARN_AFTER || self.is_counted {
            return;
        }
        self.is_counted = true;
        if self.failing.fetch_add(1, Ordering::Relaxed) == 0 {
            tracing::warn!("the cluster is unavailable, still trying: {cause}");
        }
    }

    pub(crate) fn succeeded(&mut self) {
        self.since = None;
        if self.leave() {
            tracing::info!("the cluster is available again");
        }
    }

    /// True if this was the last task that failed.
    fn leave(&mut self) -> bool {
        std::mem::take(&mut self.is_counted) && self.failing.fetch_sub(1, Ordering::Relaxed) == 1
    }
}

impl Drop for OutageLog {
    fn drop(&mut self) {
        self.leave();
    }
}
