//! Metrics of what backups cost the shards of this node.
//!
//! Invariant: every pause counts, also one that leads to no backup.

use std::{sync::atomic::AtomicU64, time::Duration};

use parking_lot::Mutex;
use prometheus_client::{
    metrics::gauge::Gauge,
    registry::{Registry, Unit},
};

/// Pauses and frozen states.
#[derive(Default)]
pub struct Backups {
    /// States that are frozen now.
    pub frozen: Gauge,
    longest_pause: Mutex<Gauge<f64, AtomicU64>>,
}

impl Backups {
    pub(super) fn registered(registry: &mut Registry) -> Self {
        let backups = Self::default();
        registry.register(
            "backup_frozen_shards",
            "States of shards that this node keeps for backups under way",
            backups.frozen.clone(),
        );
        registry.register_with_unit(
            "backup_longest_pause",
            "Longest time for which a backup has paused a shard's writers here, since the start",
            Unit::Seconds,
            backups.longest_pause.lock().clone(),
        );
        backups
    }

    /// A pause has ended.
    pub fn paused(&self, length: Duration) {
        let longest = self.longest_pause.lock();
        longest.set(longest.get().max(length.as_secs_f64()));
    }
}
