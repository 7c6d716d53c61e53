//! The loads of the drills `queue`, `sqs`, `cache` and `cache-redis` side by side, with their checkers.

use std::{cell::Cell, time::Duration};

use lockstep_harness::{balancer::Balancer, cluster::Cluster, figure::Figures};
use lockstep_proto::cache::v1::WritePolicy;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::Instant;

use crate::{
    caches::{CacheLoad, redis},
    drill::{Exercise, cache, queue},
    queues::QueueLoad,
};

/// Longest pause of a producer.
const THINK: Duration = Duration::from_millis(100);
/// How long the same keys are hot. Judging a key takes exponential time in its writes with unknown outcomes.
const KEYS_LAST: Duration = Duration::from_secs(2);

pub(super) struct Loads {
    queue: QueueLoad,
    sqs: QueueLoad,
    cache: CacheLoad,
    redis: CacheLoad,
    rotated: Cell<Instant>,
    _balancer: Balancer,
}

impl Loads {
    /// Each has so many clients.
    pub(super) async fn start(
        cluster: &Cluster,
        clients: usize,
        rng: &mut StdRng,
    ) -> anyhow::Result<Self> {
        let (nodes, balancer) = (&cluster.endpoints(), Balancer::start(cluster).await?);
        let policy = WritePolicy::Back;
        let mut redis = CacheLoad::start(nodes, redis::NAMESPACE, 1, policy, rng.random()).await?;
        redis.ledger().allow_out_of_memory();
        redis.add_redis_clients(&[balancer.redis], clients, rng);
        Ok(Self {
            queue: QueueLoad::start_paced(nodes, "native", clients, rng.random(), THINK).await?,
            sqs: QueueLoad::through_sqs(nodes, &[balancer.sqs], clients, rng.random()).await?,
            cache: CacheLoad::start(nodes, "native", clients, policy, rng.random()).await?,
            redis,
            rotated: Cell::new(Instant::now()),
            _balancer: balancer,
        })
    }

    /// Moves the cache's clients on to new keys, if that is due.
    pub(super) fn rotate_keys(&self) {
        if self.rotated.get().elapsed() > KEYS_LAST {
            self.rotated.set(Instant::now());
            self.cache.ledger().next_cycle();
            self.redis.ledger().next_cycle();
        }
    }

    /// Ends the loads, and adds their figures and violations to the exercise.
    pub(super) async fn finish(self, exercise: &mut Exercise) -> anyhow::Result<()> {
        let mut rng = || StdRng::from_rng(&mut exercise.rng);
        let (of_queue, of_sqs, of_cache, of_redis) = tokio::try_join!(
            Box::pin(self.queue.finish()),
            Box::pin(self.sqs.finish()),
            Box::pin(self.cache.finish(rng())),
            Box::pin(self.redis.finish(rng())),
        )?;
        // These clients stay with a faulty node on purpose, so their waits have no limit.
        for (name, summary) in [("queue", of_queue), ("sqs", of_sqs)] {
            let mut figures = Figures::new(name);
            let verdict = queue::judge(&mut figures, summary, None);
            exercise.include(name, &figures, verdict);
        }
        for (name, summary) in [("cache", of_cache), ("redis", of_redis)] {
            let mut figures = Figures::new(name);
            let verdict = cache::judge(&mut figures, summary);
            exercise.include(name, &figures, verdict);
        }
        Ok(())
    }
}
