//! What this process counts when it happens, for Prometheus.
//!
//! Invariant: recording never blocks and never fails. Figures that need a lookup (Raft, state
//! machines, storage) are in `scrape`.

use std::{
    fmt,
    sync::{OnceLock, atomic::AtomicU64},
};

use lockstep_model::ShardId;
use prometheus_client::{
    encoding::{EncodeLabelSet, text},
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::{Registry, Unit},
};

/// Latency buckets in seconds: from a local answer to a blocked wait.
const LATENCY: [f64; 14] = [
    0.000_25, 0.000_5, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.5, 2.0, 8.0, 60.0,
];
/// Batch size buckets, in commands.
const BATCH: [f64; 10] = [
    1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 256.0, 1_024.0, 4_096.0,
];

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Call {
    method: String,
    code: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Method {
    method: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Reason {
    reason: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct What {
    what: &'static str,
}

/// The label of a figure of one shard.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Shard {
    /// Its number.
    pub shard: u32,
}

mod backups;
mod clocks;
mod connections;
mod damage;
mod digests;
mod queue_refusals;
mod redis;
mod snapshots;
mod sqs;

pub use self::{
    connections::Connections, queue_refusals::QueueRefusals, snapshots::Snapshots, sqs::Sqs,
};

/// A figure of each shard.
pub type ShardGauge = Family<Shard, Gauge<u64, AtomicU64>>;

/// All metrics.
pub struct Metrics {
    registry: Registry,
    calls: Family<Call, Counter>,
    latency: Family<Method, Histogram, fn() -> Histogram>,
    refusals: Family<Reason, Counter>,
    files_refused: Family<What, Gauge>,
    batches: Histogram,
    stopped: ShardGauge,
    /// Lines that the audit log has lost.
    pub audit_dropped: Counter,
    /// Terms that this node began because a leader had handed its shard over.
    pub takeovers: Counter,
    /// When the node's certificate expires, in seconds of Unix time.
    pub certificate_expiry: Gauge<u64, AtomicU64>,
    /// Of backups.
    pub backups: backups::Backups,
    /// Of the wall clocks.
    pub clocks: clocks::Clocks,
    /// Of the listeners.
    pub connections: Connections,
    /// Of the scrub and of repairs.
    pub damage: damage::Damage,
    /// Of the comparisons between replicas.
    pub digests: digests::Digests,
    /// Of the Redis port.
    pub redis: redis::Redis,
    /// Made, sent and received.
    pub snapshots: Snapshots,
    /// Refusals of queues.
    pub queues: QueueRefusals,
    /// Of SQS clients.
    pub sqs: Sqs,
}

/// A registry for more of them, with the prefix that all have.
#[must_use]
pub fn registry() -> Registry {
    Registry::with_prefix("lockstep")
}

/// The process's metrics.
#[must_use]
pub fn get() -> &'static Metrics {
    static METRICS: OnceLock<Metrics> = OnceLock::new();
    METRICS.get_or_init(Metrics::new)
}

impl Metrics {
    fn new() -> Self {
        let mut registry = registry();
        let calls = Family::default();
        registry.register(
            "grpc_calls",
            "Calls from clients, by method and gRPC code",
            calls.clone(),
        );
        let latency = Family::new_with_constructor(latency_histogram as fn() -> Histogram);
        registry.register_with_unit(
            "grpc_call_duration",
            "Time to answer a unary call from a client",
            Unit::Seconds,
            latency.clone(),
        );
        let refusals = Family::default();
        registry.register("refusals", "Requests refused, by reason", refusals.clone());
        let files_refused = Family::default();
        registry.register(
            "files_refused",
            "1 while new certificates, or new rights and tokens, cannot be used, so that the old ones stay",
            files_refused.clone(),
        );
        let help = "Lines that the audit log had no room for, or could not write";
        let audit_dropped = counter(&mut registry, "audit_dropped", help);
        let help = "Terms that this node began because a leader handed its shard over";
        let takeovers = counter(&mut registry, "raft_takeovers", help);
        let certificate_expiry = Gauge::default();
        registry.register_with_unit(
            "certificate_expires_at",
            "When this node's certificate expires, as Unix time; 0 without TLS",
            Unit::Seconds,
            certificate_expiry.clone(),
        );
        let batches = Histogram::new(BATCH);
        registry.register("batch_commands", "Commands in a batch", batches.clone());
        let stopped = ShardGauge::default();
        registry.register(
            "replica_stopped",
            "1 for a replica of this node that is closed, because it was given up or its records are damaged",
            stopped.clone(),
        );
        let connections = Connections::default();
        connections.register(&mut registry);
        let snapshots = Snapshots::default();
        snapshots.register(&mut registry);
        Self {
            backups: backups::Backups::registered(&mut registry),
            clocks: clocks::Clocks::registered(&mut registry),
            damage: damage::Damage::registered(&mut registry),
            digests: digests::Digests::registered(&mut registry),
            redis: redis::Redis::registered(&mut registry),
            sqs: Sqs::register(&mut registry, latency_histogram),
            registry,
            calls,
            latency,
            refusals,
            files_refused,
            batches,
            stopped,
            audit_dropped,
            takeovers,
            certificate_expiry,
            connections,
            snapshots,
            queues: QueueRefusals::default(),
        }
    }

    /// A call was answered.
    pub fn call(&self, method: &str, code: tonic::Code, seconds: f64) {
        let method = method.to_owned();
        self.calls
            .get_or_create(&Call {
                method: method.clone(),
                code: format!("{code:?}"),
            })
            .inc();
        self.latency
            .get_or_create(&Method { method })
            .observe(seconds);
    }

    /// Whether what was found in a directory could not be used.
    pub fn files_refused(&self, what: &'static str, are: bool) {
        let of = self.files_refused.get_or_create(&What { what });
        of.set(i64::from(are));
    }

    /// Something was refused.
    pub fn refused(&self, reason: &str) {
        self.refusals
            .get_or_create(&Reason {
                reason: reason.to_owned(),
            })
            .inc();
    }

    /// A replica is closed.
    pub fn replica_stopped(&self, shard: ShardId) {
        self.stopped.get_or_create(&Shard { shard: shard.0 }).set(1);
    }

    /// A replica is open, or not to be open here.
    pub fn replica_opened(&self, shard: ShardId) {
        self.stopped.get_or_create(&Shard { shard: shard.0 }).set(0);
    }

    /// A batch of so many commands was proposed.
    pub fn batch(&self, commands: usize) {
        self.batches.observe(commands as f64);
    }

    /// Writes them as Prometheus reads them, without the mark of the end.
    ///
    /// # Errors
    /// If `to` cannot be written.
    pub fn encode(&self, to: &mut impl fmt::Write) -> fmt::Result {
        text::encode_registry(to, &self.registry)
    }
}

fn counter(registry: &mut Registry, name: &str, help: &str) -> Counter {
    let counter = Counter::default();
    registry.register(name, help, counter.clone());
    counter
}

fn latency_histogram() -> Histogram {
    Histogram::new(LATENCY)
}
