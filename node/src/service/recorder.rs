//! What a node remembers of its clients' requests: the slow ones, the names that they use most, and counts of Redis's
//! commands. [`super::diagnostics`] gathers that from all nodes.
//!
//! Invariants: everything here is bounded, and holds no value or password. A request that is neither slow nor sampled
//! takes no lock. Nothing runs while no request comes.

pub mod command_stats;
mod frequent;
pub mod hottest;
pub mod observer;
pub mod slow_log;
pub mod subject;

use std::time::Duration;

use tokio::sync::Mutex;

use self::{command_stats::StatsByDatabase, hottest::Hottest, slow_log::SlowLog};

/// How much of a key is kept: enough to recognize it.
const MAX_KEY_BYTES: usize = 256;

/// The records of one node.
pub struct Recorder {
    /// Slow requests and scripts.
    pub slow_log: SlowLog,
    /// The names that are used most.
    pub hottest: Hottest,
    /// For Redis's `INFO commandstats`.
    pub command_stats: StatsByDatabase,
    /// Held during a search for the largest keys, so that a node runs one at a time.
    pub scans: Mutex<()>,
}

impl Recorder {
    /// Requests are slow from this `threshold` on.
    #[must_use]
    pub fn new(threshold: Duration) -> Self {
        Self {
            slow_log: SlowLog::new(threshold),
            hottest: Hottest::default(),
            command_stats: StatsByDatabase::default(),
            scans: Mutex::default(),
        }
    }
}

/// The part of a key that is kept and shown.
#[must_use]
pub fn key_prefix(key: &[u8]) -> &[u8] {
    key.get(..MAX_KEY_BYTES).unwrap_or(key)
}
