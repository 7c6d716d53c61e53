//! Lets a stopping node hand over, or give back, the messages that it has leased for its clients.
//!
//! Invariant: the node's listeners and replicas run until every guard is dropped, or [`TIMEOUT`] is over.

use std::time::Duration;

use tokio::time::timeout;
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use crate::error::{fault::Fault, reason::Reason};

/// Enough to find the shards' new leaders and commit a few entries. A node without a majority waits it out.
const TIMEOUT: Duration = Duration::from_secs(4);

/// See the module. Cheap to clone.
#[derive(Clone, Default)]
pub struct Drain {
    begun: CancellationToken,
    guards: TaskTracker,
}

impl Drain {
    /// Delays the node's stop until the result is dropped.
    ///
    /// # Errors
    /// If it is stopping already.
    pub fn guard(&self) -> Result<TaskTrackerToken, Fault> {
        let guard = self.guards.token();
        if self.begun.is_cancelled() {
            return Err(stopping());
        }
        Ok(guard)
    }

    /// Returns when no more messages are to be leased.
    pub async fn begun(&self) {
        self.begun.cancelled().await;
    }

    /// Tells those who hold guards to finish, and waits for them.
    pub async fn run(&self) {
        self.begun.cancel();
        self.guards.close();
        if timeout(TIMEOUT, self.guards.wait()).await.is_err() {
            tracing::warn!("some messages may stay in flight until their leases run out");
        }
    }
}

/// What a client hears of a node that stops.
#[must_use]
pub fn stopping() -> Fault {
    Fault::unavailable(
        Reason::ShuttingDown,
        "this node is stopping: go on at another",
    )
}
