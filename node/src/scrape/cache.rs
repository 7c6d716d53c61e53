//! What the cache's agent on this node did, and has.

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use crate::router::Router;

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
    bytes: Gauge<u64, AtomicU64>,
    near_caches: Gauge<u64, AtomicU64>,
    near_copies: Gauge<u64, AtomicU64>,
    near_recalls: Gauge<u64, AtomicU64>,
    redis_up: BehindGauge,
    redis_unsaved: BehindGauge,
}

impl Cache {
    pub(super) fn register(&self, registry: &mut Registry) {
        let hits = "Reads that needed no other node so far, by the state of the line";
        registry.register("cache_hits", hits, self.hits.clone());
        let lines = "Keys that the node has, by the state of the line";
        registry.register("cache_lines", lines, self.lines.clone());
        for (name, help, gauge) in [
            (
                "cache_misses",
                "Requests for lines to the homes of their keys so far",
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
        let up =
            "1 while the Redis behind a namespace can be used, by the shards that the node leads";
        registry.register("cache_redis_up", up, self.redis_up.clone());
        let unsaved = "Changed keys that the Redis behind a namespace may lack: those of the last minute, if it is up";
        registry.register(
            "cache_redis_unsaved_keys",
            unsaved,
            self.redis_unsaved.clone(),
        );
        let bytes = "Memory that the node's lines take";
        registry.register_with_unit("cache_size", bytes, Unit::Bytes, self.bytes.clone());
    }

    pub(super) fn look_up(&self, router: Option<&Router>) {
        let Some(router) = router else { return };
        let agent = &router.cache.agent;
        let holding = agent.holding();
        for (gauge, state, value) in [
            (&self.hits, "exclusive", holding.hits_exclusive),
            (&self.hits, "shared", holding.hits_shared),
            (&self.lines, "modified", holding.modified),
            (&self.lines, "exclusive", holding.exclusive),
            (&self.lines, "shared", holding.shared),
            (&self.lines, "invalid", holding.invalid),
        ] {
            gauge.get_or_create(&State { state }).set(value);
        }
        self.bytes.set(holding.bytes);
        let lending = agent.children.lending();
        self.near_caches.set(lending.children);
        self.near_copies.set(lending.copies);
        self.near_recalls.set(lending.recalls);
        // What this node does not lead any more is gone.
        self.redis_up.clear();
        self.redis_unsaved.clear();
        for home in router.cache.homes.all() {
            for saving in home.saving() {
                let behind = Behind {
                    namespace: saving.prefix.trim_end_matches(':').to_owned(),
                    shard: home.shard().0,
                };
                let up = u64::from(!saving.is_cut_off);
                self.redis_up.get_or_create(&behind).set(up);
                let unsaved = self.redis_unsaved.get_or_create(&behind);
                unsaved.set(saving.unsaved.keys);
            }
        }
        let counts = &agent.counts;
        for (gauge, counter) in [
            (&self.misses, &counts.misses),
            (&self.recalls, &counts.recalls),
            (&self.writes, &counts.writes),
            (&self.write_backs, &counts.write_backs),
            (&self.evictions, &counts.evictions),
        ] {
            gauge.set(counter.load(Ordering::Relaxed));
        }
    }
}
