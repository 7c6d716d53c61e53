//! How far the nodes' wall clocks are apart.
//!
//! Invariant: a shard has a series only while this node leads it.

use std::sync::atomic::AtomicU64;

use lockstep_model::{Millis, ShardId};
use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use super::Shard;

/// The skew in each shard that this node leads.
#[derive(Default)]
pub struct Clocks(Family<Shard, Gauge<f64, AtomicU64>>);

impl Clocks {
    pub(super) fn registered(registry: &mut Registry) -> Self {
        let clocks = Self::default();
        registry.register_with_unit(
            "clock_skew",
            "How far the wall clocks of the shard's voters are apart, as its leader measures it",
            Unit::Seconds,
            clocks.0.clone(),
        );
        clocks
    }

    /// The leader has compared the clocks.
    pub fn measured(&self, shard: ShardId, skew: Millis) {
        let gauge = self.0.get_or_create(&Shard { shard: shard.0 });
        gauge.set(skew.0 as f64 / 1e3);
    }

    /// This node no longer leads the shard.
    pub fn forget(&self, shard: ShardId) {
        self.0.remove(&Shard { shard: shard.0 });
    }
}
