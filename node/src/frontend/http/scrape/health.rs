//! Metrics of the node's health.
//!
//! Invariant: every kind of problem has a series, also while it is absent.

use std::sync::atomic::AtomicU64;

use lockstep_proto::cluster::v1::HealthProblemKind as Kind;
use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use crate::{cluster::router::Router, storage::Storage};

const KINDS: [(Kind, &str); 6] = [
    (Kind::DiskSlow, "disk_slow"),
    (Kind::DiskStalled, "disk_stalled"),
    (Kind::DiskLow, "disk_low"),
    (Kind::MemoryLow, "memory_low"),
    (Kind::Damage, "damage"),
    (Kind::PeerUnreachable, "peer_unreachable"),
];

/// The gauges.
#[derive(Default)]
pub(super) struct Health {
    problems: Family<[(&'static str, &'static str); 1], Gauge>,
    oldest_write: Gauge<f64, AtomicU64>,
}

impl Health {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "node_health_problem",
            "1 while the node has a problem of this kind",
            self.problems.clone(),
        );
        registry.register_with_unit(
            "storage_oldest_write",
            "How long the oldest unfinished write has waited for the disk",
            Unit::Seconds,
            self.oldest_write.clone(),
        );
    }

    pub(super) fn look_up(&self, router: Option<&Router>, storage: &Storage) {
        let verdict = router.map(|router| router.health.verdict());
        let verdict = verdict.unwrap_or_default();
        for (kind, label) in KINDS {
            let is_present = verdict.problems.iter().any(|it| it.kind() == kind);
            let gauge = self.problems.get_or_create(&[("kind", label)]);
            gauge.set(i64::from(is_present));
        }
        let oldest = storage.stats().oldest_write();
        self.oldest_write.set(oldest.as_secs_f64());
    }
}
