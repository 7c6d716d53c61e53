//! Prometheus metrics of the operator.
//!
//! Invariant: labels have few values: reasons and outcomes. A series that names a cluster goes with that cluster.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock, PoisonError, Weak, atomic::AtomicU64},
    time::{Duration, Instant},
};

use kube::runtime::reflector::ObjectRef;
use prometheus_client::{
    encoding::{EncodeLabelSet, text},
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::{Registry, Unit},
};

use crate::crd::v1alpha1::SyncCluster;

/// Buckets in seconds: from a look at a quiet cluster to leads that are handed over slowly.
const BUCKETS: [f64; 15] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 0.75, 1.0, 1.5, 2.0, 3.0, 5.0, 10.0, 20.0,
];

/// Clusters whose last backup is reported.
const MAX_BACKED_UP: usize = 1_000;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Outcome {
    outcome: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Reason {
    reason: String,
}

/// Prometheus has its own meanings for `namespace` and `cluster`.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct BackedUp {
    synccluster: String,
}

/// How old the last backup of a cluster is.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct BackupAge {
    /// As `NAMESPACE/NAME`.
    pub(crate) cluster: String,
    pub(crate) seconds: i64,
    /// The age at which a schedule should have completed the next one; none without a schedule.
    pub(crate) max_seconds: Option<i64>,
}

/// Tells the ages as they are now.
pub(crate) type BackupAges = dyn Fn() -> Vec<BackupAge> + Send + Sync;

/// Computed at each scrape, so that they grow between reconciles, and go with the objects.
struct BackupGauges {
    backup_age: Family<BackedUp, Gauge>,
    backup_max_age: Family<BackedUp, Gauge>,
    sources: Vec<Weak<BackupAges>>,
}

impl BackupGauges {
    fn new(registry: &mut Registry) -> Self {
        let (backup_age, backup_max_age) = (Family::default(), Family::default());
        registry.register_with_unit(
            "backup_age",
            "Time since a cluster's last completed backup began",
            Unit::Seconds,
            backup_age.clone(),
        );
        registry.register_with_unit(
            "backup_max_age",
            "Age at which a schedule should have completed the next backup",
            Unit::Seconds,
            backup_max_age.clone(),
        );
        Self {
            backup_age,
            backup_max_age,
            sources: Vec::new(),
        }
    }

    fn refresh(&self) {
        self.backup_age.clear();
        self.backup_max_age.clear();
        let sources = self.sources.iter().filter_map(Weak::upgrade);
        for age in sources.flat_map(|ages| ages()).take(MAX_BACKED_UP) {
            let labels = BackedUp {
                synccluster: age.cluster,
            };
            self.backup_age.get_or_create(&labels).set(age.seconds);
            if let Some(max) = age.max_seconds {
                self.backup_max_age.get_or_create(&labels).set(max);
            }
        }
    }
}

/// A machine or zone of a cluster.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Domain {
    synccluster: String,
    kind: &'static str,
    domain: String,
}

/// A kind of failure domain, its name, and of how many shards it holds the majority.
type Majority = (&'static str, String, usize);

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
    backups: Mutex<BackupGauges>,
    majority_shards: Family<Domain, Gauge<u64, AtomicU64>>,
    /// The series that it has.
    domains: Mutex<Vec<Domain>>,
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
        let majority_shards = Family::default();
        registry.register(
            "majority_shards",
            "Shards that the loss of this machine or zone would stop",
            majority_shards.clone(),
        );
        Self {
            backups: Mutex::new(BackupGauges::new(&mut registry)),
            registry,
            reconciles,
            durations,
            actions,
            refusals,
            leads,
            schedules_failing,
            failing: Mutex::default(),
            majority_shards,
            domains: Mutex::default(),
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

    /// Reports these ages for as long as the caller keeps them.
    pub(crate) fn report_backups(&self, ages: &Arc<BackupAges>) {
        let mut backups = self.backups.lock().unwrap_or_else(PoisonError::into_inner);
        backups.sources.retain(|source| source.strong_count() > 0);
        backups.sources.push(Arc::downgrade(ages));
    }

    /// These machines and zones, and no others, hold majorities of a cluster's shards.
    pub fn majorities(&self, cluster: &ObjectRef<SyncCluster>, majorities: Vec<Majority>) {
        let namespace = cluster.namespace.as_deref().unwrap_or_default();
        let synccluster = format!("{namespace}/{}", cluster.name);
        let mut domains = self.domains.lock().unwrap_or_else(PoisonError::into_inner);
        let before: Vec<Domain> = domains
            .extract_if(.., |it| it.synccluster == synccluster)
            .collect();
        for (kind, domain, shards) in majorities {
            let labels = Domain {
                synccluster: synccluster.clone(),
                kind,
                domain,
            };
            self.majority_shards
                .get_or_create(&labels)
                .set(shards as u64);
            domains.push(labels);
        }
        // Last, because a scrape that missed a series would restart its alert's wait.
        for labels in before.iter().filter(|it| !domains.contains(it)) {
            self.majority_shards.remove(labels);
        }
    }

    /// A cluster is gone, or nothing is known about it.
    pub fn forget(&self, cluster: &ObjectRef<SyncCluster>) {
        self.majorities(cluster, Vec::new());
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
        // Held to the end, or another scrape could clear the gauges meanwhile.
        let backups = self.backups.lock().unwrap_or_else(PoisonError::into_inner);
        backups.refresh();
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
    fn ages_of_backups_go_with_their_source() {
        let metrics = Metrics::new();
        let ages: Arc<BackupAges> = Arc::new(|| {
            vec![BackupAge {
                cluster: "shop/demo".to_owned(),
                seconds: 7,
                max_seconds: Some(9),
            }]
        });
        metrics.report_backups(&ages);
        let text = metrics.render();
        assert!(text.contains("_backup_age_seconds{synccluster=\"shop/demo\"} 7\n"));
        assert!(text.contains("_backup_max_age_seconds{synccluster=\"shop/demo\"} 9\n"));
        drop(ages);
        assert!(!metrics.render().contains("shop/demo"));
    }

    #[test]
    fn a_machine_is_named_only_while_it_holds_a_majority() {
        let metrics = Metrics::new();
        let cluster = ObjectRef::new("demo").within("shop");
        for machine in ["first", "second", "second"] {
            metrics.majorities(&cluster, vec![("machine", machine.to_owned(), 5)]);
        }
        let series = r#"majority_shards{synccluster="shop/demo",kind="machine",domain="second"} 5"#;
        let text = metrics.render();
        assert!(text.contains(series) && !text.contains("first"), "{text}");
        metrics.forget(&cluster);
        assert!(!metrics.render().contains("shop/demo"));
    }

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
