//! Metrics of the comparisons between replicas.
//!
//! Invariant: a replica that differed stays marked until a comparison finds it with the majority, even if it is rebuilt
//! at once. So no scrape misses it.

use lockstep_model::ShardId;
use prometheus_client::{metrics::counter::Counter, registry::Registry};

use super::{Shard, ShardGauge};

/// Set when a leader reports its verdict.
#[derive(Default)]
pub struct Digests {
    checks: Counter,
    diverged: ShardGauge,
}

impl Digests {
    pub(super) fn registered(registry: &mut Registry) -> Self {
        let digests = Self::default();
        registry.register(
            "digest_checks",
            "Comparisons of one of this node's replicas with the others of its shard",
            digests.checks.clone(),
        );
        registry.register(
            "replica_diverged",
            "1 for a replica of this node whose state differed from the others' at the last comparison",
            digests.diverged.clone(),
        );
        digests
    }

    /// A replica was compared.
    pub fn checked(&self, shard: ShardId, has_diverged: bool) {
        self.checks.inc();
        let of_shard = self.diverged.get_or_create(&Shard { shard: shard.0 });
        of_shard.set(has_diverged.into());
    }

    /// A replica has moved away.
    pub fn forget(&self, shard: ShardId) {
        self.diverged.remove(&Shard { shard: shard.0 });
    }
}
