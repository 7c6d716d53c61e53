//! Prometheus metrics of the operator.
//!
//! Invariant: labels have few values: reasons and outcomes, never names of clusters.

use std::{
    collections::BTreeMap,
    sync::{Mutex, OnceLock, PoisonError, atomic::AtomicU64},
    time::{Duration, Instant},
};

use prometheus_client::{
    encoding::{EncodeLabelSet, text},
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::{Registry, Unit},
};

/// Buckets in seconds: from a look at a quiet cluster to leads that are handed over slowly.
const BUCKETS: [f64; 15] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 0.75, 1.0, 1.5, 2.0, 3.0, 5.0, 10.0, 20.0,
];

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Outcome {
    outcome: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Reason {
    reason: String,
}

/// All metrics.
pub struct Metrics {
    registry: Registry,
    reconciles: Family<Outcome, Counter>,
    durations: Histogram,
    actions: Family<Reason, Counter>,
    refusals: Family<Reason, Counter>,
    leads: Gauge<u64, AtomicU64>,
    schedules_failing: Gauge<u64, AtomicU64>,
    /// The schedules that it counts, by namespace and name, and until when.
    failing: Mutex<BTreeMap<(String, String), Instant>>,
}

/// The process's metrics.
#[must_use]
pub fn get() -> &'static Metrics {
    static METRICS: OnceLock<Metrics> = OnceLock::new();
    METRICS.get_or_init(Metrics::new)
}

impl Metrics {
    fn new() -> Self {
        let mut registry = Registry::with_prefix("lockstep_operator");
        let reconciles = Family::default();
        registry.register("reconciles", "Reconciles by outcome", reconciles.clone());
        let durations = Histogram::new(BUCKETS);
        registry.register_with_unit(
            "reconcile_duration",
            "Time of a reconcile",
            Unit::Seconds,
            durations.clone(),
        );
        let actions = Family::default();
        registry.register(
            "actions",
            "Actions that were begun, by reason",
            actions.clone(),
        );
        let refusals = Family::default();
        registry.register(
            "refusals",
            "Clusters that became degraded, by reason",
            refusals.clone(),
        );
        let leads = Gauge::default();
        registry.register("leads", "1 if this operator holds the lease", leads.clone());
        let schedules_failing = Gauge::default();
        registry.register(
            "schedules_failing",
            "Backup schedules that are not ready",
            schedules_failing.clone(),
        );
        Self {
            registry,
            reconciles,
            durations,
            actions,
            refusals,
            leads,
            schedules_failing,
            failing: Mutex::default(),
        }
    }

    /// A reconcile ended.
    pub fn reconciled(&self, outcome: &'static str, time: Duration) {
        self.reconciles.get_or_create(&Outcome { outcome }).inc();
        self.durations.observe(time.as_secs_f64());
    }

    /// An action was begun.
    pub fn action(&self, reason: &str) {
        self.actions
            .get_or_create(&Reason {
                reason: reason.to_owned(),
            })
            .inc();
    }

    /// A cluster became degraded.
    pub fn refusal(&self, reason: &str) {
        self.refusals
            .get_or_create(&Reason {
                reason: reason.to_owned(),
            })
            .inc();
    }

    /// A schedule of backups counts as failing for so long from now: zero if it is ready. Not for ever, because nobody
    /// reconciles one that was deleted.
    pub fn schedule(&self, namespace: &str, name: &str, fails_for: Duration) {
        let mut failing = self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        failing.insert((namespace.to_owned(), name.to_owned()), now + fails_for);
        failing.retain(|_, until| *until > now);
    }

    /// The lease was taken or given up.
    pub fn leads(&self, leads: bool) {
        self.leads.set(u64::from(leads));
    }

    /// All of them as OpenMetrics text.
    #[must_use]
    pub fn render(&self) -> String {
        let failing = self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let count = failing.values().filter(|until| **until > now).count();
        self.schedules_failing.set(count as u64);
        let mut out = String::new();
        // Writing to a text does not fail.
        let _ = text::encode(&mut out, &self.registry);
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_schedule_counts_once_until_it_recovers() {
        let metrics = Metrics::new();
        for (name, hours) in [("daily", 1), ("daily", 1), ("hourly", 1), ("hourly", 0)] {
            metrics.schedule("shop", name, Duration::from_secs(hours * 3_600));
        }
        assert!(
            metrics
                .render()
                .contains("lockstep_operator_schedules_failing 1\n")
        );
    }
}
