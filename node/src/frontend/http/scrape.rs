//! Figures that are looked up when Prometheus asks: of replicas, storage, queues and the cache.
//!
//! Invariant: looking up waits for nothing but short locks. What is counted when it happens is in
//! [`metrics`].

mod cache;
mod disk;
mod health;
mod jobs;
mod memory;
mod queues;
mod schedules;

use std::sync::{OnceLock, atomic::AtomicU64};

use lockstep_model::Machine;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use prometheus_client::{
    encoding::text,
    metrics::gauge::Gauge,
    registry::{Registry, Unit},
};

use crate::{
    cluster::router::Router,
    service::context::NodeContext,
    storage::Storage,
    telemetry::metrics::{self, Shard, ShardGauge},
};

/// All figures that are looked up.
struct Figures {
    registry: Registry,
    shards: Shards,
    queues: queues::Queues,
    jobs: jobs::Jobs,
    schedules: schedules::Schedules,
    storage: StorageGauges,
    disk: disk::Disk,
    health: health::Health,
    memory: memory::MemoryGauges,
    cache: cache::Cache,
    /// Held while figures are looked up and read.
    rendering: Mutex<()>,
}

/// Looked up when read, per shard.
#[derive(Default)]
struct Shards {
    term: ShardGauge,
    leader: ShardGauge,
    leads: ShardGauge,
    last_index: ShardGauge,
    applied_index: ShardGauge,
    purged_index: ShardGauge,
    lag: ShardGauge,
    sessions: ShardGauge,
    locks: ShardGauge,
    holders: ShardGauge,
    waiters: ShardGauge,
    deadlocks: ShardGauge,
}

/// Looked up when read, from the storage's own counters.
#[derive(Default)]
struct StorageGauges {
    fsyncs: Gauge<u64, AtomicU64>,
    fsync_seconds: Gauge<f64, AtomicU64>,
    entries: Gauge<u64, AtomicU64>,
    bytes: Gauge<u64, AtomicU64>,
}

fn figures() -> &'static Figures {
    static FIGURES: OnceLock<Figures> = OnceLock::new();
    FIGURES.get_or_init(Figures::new)
}

/// The text that Prometheus reads. `node` is none before the node is in a cluster.
pub async fn render(node: Option<&NodeContext>, storage: &Storage) -> String {
    let figures = figures();
    if let Some(node) = node {
        figures.queues.learn_names(&node.router).await;
    }
    figures.render(node, storage)
}

impl Figures {
    fn new() -> Self {
        let mut registry = metrics::registry();
        let shards = Shards::default();
        shards.register(&mut registry);
        let queues = queues::Queues::default();
        queues.register(&mut registry);
        let jobs = jobs::Jobs::default();
        jobs.register(&mut registry);
        let schedules = schedules::Schedules::default();
        schedules.register(&mut registry);
        let storage = StorageGauges::default();
        storage.register(&mut registry);
        let disk = disk::Disk::default();
        disk.register(&mut registry);
        let health = health::Health::default();
        health.register(&mut registry);
        let memory = memory::MemoryGauges::default();
        memory.register(&mut registry);
        let cache = cache::Cache::default();
        cache.register(&mut registry);
        Self {
            registry,
            shards,
            queues,
            jobs,
            schedules,
            storage,
            disk,
            health,
            memory,
            cache,
            rendering: Mutex::default(),
        }
    }

    fn render(&self, node: Option<&NodeContext>, storage: &Storage) -> String {
        let router = node.map(|node| &*node.router);
        let _alone = self.rendering.lock();
        if let Some(router) = router {
            self.shards.look_up(router);
            self.queues.look_up(router);
            self.jobs.look_up(router);
            self.schedules.look_up(router);
        }
        self.storage.look_up(storage);
        self.disk.look_up(router, storage);
        self.health.look_up(router, storage);
        self.memory.look_up(node);
        self.cache.look_up(node);
        let mut text = String::new();
        // Writing to a String cannot fail.
        let _infallible = metrics::get()
            .encode(&mut text)
            .and_then(|()| text::encode(&mut text, &self.registry));
        text
    }
}

impl Shards {
    /// Each gauge with its name and its help.
    const fn all(&self) -> [(&'static str, &'static str, &ShardGauge); 12] {
        [
            ("raft_term", "The replica's Raft term", &self.term),
            (
                "raft_leader",
                "The leader's node id; 0 while unknown",
                &self.leader,
            ),
            (
                "raft_leads",
                "1 if this replica leads its shard",
                &self.leads,
            ),
            (
                "raft_last_index",
                "The last index in the replica's log",
                &self.last_index,
            ),
            (
                "raft_applied_index",
                "The last index that the replica has applied",
                &self.applied_index,
            ),
            (
                "raft_purged_index",
                "The last index that is not in the replica's log any more",
                &self.purged_index,
            ),
            (
                "raft_lag_entries",
                "Committed entries that the replica has not applied",
                &self.lag,
            ),
            (
                "sessions",
                "Sessions whose home the shard is",
                &self.sessions,
            ),
            ("locks", "Locks that are held or waited for", &self.locks),
            ("lock_holders", "Holds of locks", &self.holders),
            (
                "lock_waiters",
                "Blocked acquisitions and upgrades",
                &self.waiters,
            ),
            (
                "deadlocks_broken",
                "Waits of the shard that were aborted to break deadlocks, so far",
                &self.deadlocks,
            ),
        ]
    }

    fn register(&self, registry: &mut Registry) {
        for (name, help, gauge) in self.all() {
            registry.register(name, help, gauge.clone());
        }
    }

    fn look_up(&self, router: &Router) {
        // A replica that has moved away reports nothing.
        for (.., gauge) in self.all() {
            gauge.clear();
        }
        for replica in router.replicas() {
            let shard = Shard {
                shard: replica.shard.0,
            };
            let set = |gauge: &ShardGauge, value: u64| {
                gauge.get_or_create(&shard).set(value);
            };
            {
                let metrics = replica.raft.metrics();
                let metrics = metrics.borrow_watched();
                let applied = metrics.last_applied.map_or(0, |id| id.index);
                let committed = metrics.cluster_committed.map_or(0, |id| id.index);
                set(&self.term, metrics.current_term);
                let directory = router.directory();
                let is_current = !directory.is_superseded(replica.shard, metrics.current_term);
                let leader = metrics.current_leader.filter(|_| is_current);
                set(&self.leader, leader.unwrap_or(0));
                set(&self.leads, u64::from(leader == Some(metrics.id)));
                set(&self.last_index, metrics.last_log_index.unwrap_or(0));
                set(&self.applied_index, applied);
                set(&self.purged_index, metrics.purged.map_or(0, |id| id.index));
                set(&self.lag, committed.saturating_sub(applied));
            }
            if let Machine::Data(data) = &*replica.machine.read() {
                let counts = data.counts();
                set(&self.sessions, counts.sessions as u64);
                set(&self.locks, counts.locks as u64);
                set(&self.holders, counts.holders as u64);
                set(&self.waiters, counts.waiters as u64);
                set(&self.deadlocks, counts.deadlocks);
            }
        }
    }
}

impl StorageGauges {
    fn register(&self, registry: &mut Registry) {
        registry.register(
            "storage_fsyncs",
            "Synced writes so far",
            self.fsyncs.clone(),
        );
        registry.register_with_unit(
            "storage_fsync_time",
            "Time spent in synced writes so far",
            Unit::Seconds,
            self.fsync_seconds.clone(),
        );
        registry.register(
            "storage_log_entries",
            "Log entries written so far",
            self.entries.clone(),
        );
        registry.register_with_unit(
            "storage_log_written",
            "Log bytes written so far",
            Unit::Bytes,
            self.bytes.clone(),
        );
    }

    fn look_up(&self, storage: &Storage) {
        let counts = storage.stats().read();
        self.fsyncs.set(counts.syncs);
        self.fsync_seconds.set(counts.sync_nanos as f64 / 1e9);
        self.entries.set(counts.entries);
        self.bytes.set(counts.bytes);
    }
}
