//! Metrics of schedules: how far each is behind.
//!
//! Invariant: only the leader of the meta shard tells of them, and not of those that are paused.

use std::sync::atomic::AtomicU64;

use lockstep_model::{Machine, ShardId};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use crate::{cluster::router::Router, process::clock};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Labels {
    name: String,
}

/// The gauges of each schedule's overdue and skipped times.
#[derive(Default)]
pub(super) struct Schedules {
    due_age: Family<Labels, Gauge<f64, AtomicU64>>,
    skipped: Family<Labels, Gauge<u64, AtomicU64>>,
}

impl Schedules {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Age of the schedule's oldest time that is not published; 0 if none is due";
        registry.register_with_unit(
            "schedule_due_age",
            help,
            Unit::Seconds,
            self.due_age.clone(),
        );
        let help = "Times of the schedule that were too old to catch up on, since it was created";
        registry.register("schedule_skipped", help, self.skipped.clone());
    }

    /// Only one at a time, and until the series are read.
    pub(super) fn look_up(&self, router: &Router) {
        self.due_age.clear();
        self.skipped.clear();
        let meta = router.replica(ShardId::META);
        let Some(replica) = meta.filter(|meta| meta.is_followed()) else {
            return;
        };
        let Machine::Meta(meta) = &*replica.machine.read() else {
            return;
        };
        let (records, now) = (meta.schedules().into_iter(), clock::now());
        for record in records.flat_map(|all| all.records()) {
            if record.is_paused {
                continue;
            }
            let (name, progress) = (record.name.to_string(), &record.progress);
            let (labels, age) = (Labels { name }, now.since(progress.next));
            self.due_age.get_or_create(&labels).set(age.0 as f64 / 1e3);
            self.skipped.get_or_create(&labels).set(progress.skipped);
        }
    }
}
