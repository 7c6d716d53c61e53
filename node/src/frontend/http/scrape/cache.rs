//! What the cache's agent on this node did, and has.

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use crate::{
    service::cache::coherence::{home::EVICTED_KEYS, latency},
    service::context::NodeContext,
};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct State {
    state: &'static str,
}

/// The Redis behind a namespace, as the leader of a shard uses it.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Behind {
    namespace: String,
    shard: u32,
}

/// The same, and why it cannot be used.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Failing {
    namespace: String,
    shard: u32,
    reason: &'static str,
}

type BehindGauge = Family<Behind, Gauge<u64, AtomicU64>>;

type StateGauge = Family<State, Gauge<u64, AtomicU64>>;

/// See the module.
#[derive(Default)]
pub(super) struct Cache {
    hits: StateGauge,
    lines: StateGauge,
    misses: Gauge<u64, AtomicU64>,
    recalls: Gauge<u64, AtomicU64>,
    writes: Gauge<u64, AtomicU64>,
    write_backs: Gauge<u64, AtomicU64>,
    evictions: Gauge<u64, AtomicU64>,
    evicted_keys: Gauge<u64, AtomicU64>,
    capacity: Gauge<u64, AtomicU64>,
    bytes: Gauge<u64, AtomicU64>,
    near_caches: Gauge<u64, AtomicU64>,
    near_copies: Gauge<u64, AtomicU64>,
    near_recalls: Gauge<u64, AtomicU64>,
    redis_up: BehindGauge,
    redis_failure: Family<Failing, Gauge<u64, AtomicU64>>,
    redis_unsaved: BehindGauge,
    redis_pending_age: Family<Behind, Gauge<f64, AtomicU64>>,
    downgrades: Gauge<u64, AtomicU64>,
    lost_writes: Gauge<u64, AtomicU64>,
    lease_waits: Gauge<u64, AtomicU64>,
    dirty_bytes: Gauge<u64, AtomicU64>,
    recall_age: Gauge<f64, AtomicU64>,
}

impl Cache {
    pub(super) fn register(&self, registry: &mut Registry) {
        let hits = "Reads that needed no other node so far, by the state of the line";
        registry.register("cache_hits", hits, self.hits.clone());
        let lines = "Keys that the node has, by the state of the line";
        registry.register("cache_lines", lines, self.lines.clone());
        self.register_limits(registry);
        for (name, help, gauge) in [
            (
                "cache_misses",
                "Requests for lines, and keys read at their home on another node, so far",
                &self.misses,
            ),
            (
                "cache_recalls",
                "Lines that were wanted by another node so far",
                &self.recalls,
            ),
            (
                "cache_writes",
                "Operations that may write, carried out by this node so far",
                &self.writes,
            ),
            (
                "cache_write_backs",
                "Writes sent to be committed so far, each of one or more operations",
                &self.write_backs,
            ),
            (
                "cache_evictions",
                "Lines that made room for others so far",
                &self.evictions,
            ),
            (
                "cache_near_caches",
                "Near caches that borrow from this node",
                &self.near_caches,
            ),
            (
                "cache_near_copies",
                "Copies that near caches have of this node's lines",
                &self.near_copies,
            ),
            (
                "cache_near_recalls",
                "Copies that were recalled from near caches so far",
                &self.near_recalls,
            ),
        ] {
            registry.register(name, help, gauge.clone());
        }
        let up = "1 while the Redis behind a namespace can be read and written, by the shards that the node leads";
        registry.register("cache_redis_up", up, self.redis_up.clone());
        let why = "1 for the reason why the Redis behind a namespace cannot be used";
        registry.register("cache_redis_failure", why, self.redis_failure.clone());
        let unsaved = "Changed keys that the Redis behind a namespace may lack: those of the last minute, if it is up";
        registry.register(
            "cache_redis_unsaved_keys",
            unsaved,
            self.redis_unsaved.clone(),
        );
        let bytes = "Memory that the node's lines take";
        registry.register_with_unit("cache_size", bytes, Unit::Bytes, self.bytes.clone());
        let help = "Recalls so far after which this node could go on reading the line";
        registry.register("cache_downgrades", help, self.downgrades.clone());
        let help = "Acknowledged back-local writes that were dropped after a lost lease so far";
        registry.register("cache_lost_writes", help, self.lost_writes.clone());
        self.register_waits(registry);
    }

    fn register_waits(&self, registry: &mut Registry) {
        let help = "Operations so far that had to wait for a lease from their key's home";
        registry.register("cache_lease_waits", help, self.lease_waits.clone());
        let help = "Memory of the lines whose writes are not committed yet";
        registry.register_with_unit("cache_dirty", help, Unit::Bytes, self.dirty_bytes.clone());
        let help = "Age of the oldest unanswered recall of the homes on this node";
        registry.register_with_unit(
            "cache_recall_age",
            help,
            Unit::Seconds,
            self.recall_age.clone(),
        );
        let help =
            "Time for which changes have waited to be written to the Redis behind a namespace";
        registry.register_with_unit(
            "cache_redis_pending_age",
            help,
            Unit::Seconds,
            self.redis_pending_age.clone(),
        );
        let help = "Time to carry out a request that only reads cached keys";
        registry.register_with_unit(
            "cache_read_duration",
            help,
            Unit::Seconds,
            latency::READS.clone(),
        );
        let help = "Time to carry out a request that writes cached keys";
        registry.register_with_unit(
            "cache_write_duration",
            help,
            Unit::Seconds,
            latency::WRITES.clone(),
        );
    }

    fn register_limits(&self, registry: &mut Registry) {
        let evicted = "Keys that this node has deleted from full namespaces so far";
        registry.register("cache_evicted_keys", evicted, self.evicted_keys.clone());
        let capacity = "Memory that the lines may take now";
        registry.register_with_unit(
            "cache_capacity",
            capacity,
            Unit::Bytes,
            self.capacity.clone(),
        );
    }

    pub(super) fn look_up(&self, node: Option<&NodeContext>) {
        let Some(node) = node else { return };
        let agent = &node.cache.agent;
        let holding = agent.holding();
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        for (gauge, state, value) in [
            (&self.hits, "exclusive", holding.hits_exclusive),
            (&self.hits, "shared", holding.hits_shared),
            (&self.hits, "home", count(&agent.counts.home_hits)),
            (&self.hits, "replica", count(&agent.counts.replica_hits)),
            (&self.lines, "modified", holding.modified),
            (&self.lines, "exclusive", holding.exclusive),
            (&self.lines, "shared", holding.shared),
            (&self.lines, "invalid", holding.invalid),
        ] {
            gauge.get_or_create(&State { state }).set(value);
        }
        self.bytes.set(holding.bytes);
        self.dirty_bytes.set(holding.dirty_bytes);
        let lending = agent.children.lending();
        self.near_caches.set(lending.children);
        self.near_copies.set(lending.copies);
        self.near_recalls.set(lending.recalls);
        self.look_up_homes(node);
        let counts = &agent.counts;
        self.capacity.set(node.cache.agent.capacity() as u64);
        for (gauge, counter) in [
            (&self.misses, &counts.misses),
            (&self.recalls, &counts.recalls),
            (&self.downgrades, &counts.downgrades),
            (&self.lease_waits, &counts.lease_waits),
            (&self.lost_writes, &counts.lost_writes),
            (&self.writes, &counts.writes),
            (&self.write_backs, &counts.write_backs),
            (&self.evictions, &counts.evictions),
            (&self.evicted_keys, &EVICTED_KEYS),
        ] {
            gauge.set(count(counter));
        }
    }

    fn look_up_homes(&self, node: &NodeContext) {
        // What this node does not lead any more is gone.
        self.redis_up.clear();
        self.redis_failure.clear();
        self.redis_unsaved.clear();
        self.redis_pending_age.clear();
        let homes = node.cache.homes.all();
        let oldest = homes.iter().filter_map(|home| home.longest_recall()).max();
        self.recall_age
            .set(oldest.unwrap_or_default().as_secs_f64());
        for home in homes {
            for saving in home.saving() {
                let behind = Behind {
                    namespace: saving.prefix.trim_end_matches(':').to_owned(),
                    shard: home.shard().0,
                };
                if let Some(reason) = saving.failure {
                    let Behind { namespace, shard } = behind.clone();
                    let failing = Failing {
                        namespace,
                        shard,
                        reason,
                    };
                    self.redis_failure.get_or_create(&failing).set(1);
                }
                let up = u64::from(saving.is_usable);
                self.redis_up.get_or_create(&behind).set(up);
                let unsaved = self.redis_unsaved.get_or_create(&behind);
                unsaved.set(saving.unsaved.keys);
                let age = self.redis_pending_age.get_or_create(&behind);
                age.set(saving.pending_age.as_secs_f64());
            }
        }
    }
}
