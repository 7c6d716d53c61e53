//! A cluster of the last release is upgraded by a [full stop](full_stop), while all three services, the Redis port's
//! collections and that release's own clients are in use. One cluster is killed for it, and another stopped in order. The
//! second is then [rolled](rolling) to a next cluster version.

mod full_stop;
mod old_clients;
mod raise;
mod rolling;

use std::{path::PathBuf, time::Duration};

use anyhow::bail;
use lockstep_harness::{
    cluster::{ClusterOptions, Protection},
    figure::Figures,
};
use lockstep_proto::cache::v1::WritePolicy;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use self::full_stop::Stop;
use super::{DrillOptions, Exercise, Going, Outcome, cache, queue};
use crate::{
    caches::{CacheLoad, collections::CollectionLoad},
    checker::Expectations,
    history::Moment,
    queues::QueueLoad,
};

/// Few, so that this build has to read the release's snapshots as well as its logs.
const SNAPSHOT_ENTRIES: u32 = 500;
/// Of the queue, and of the cache. With fewer, the queue's backlog is spread over so few keys that it drains slowly.
const CLIENTS: usize = 16;
/// No session may be lost, and the default TTL does not outlast every pause that meets the goal.
const TTL: Duration = Duration::from_secs(30);

/// The release that the drill upgrades from. The paths are absolute.
#[derive(Clone, Debug)]
pub struct Release {
    /// Has its `lockstep-node` and `lockstepctl`, and its Python client in `python/`.
    pub programs: PathBuf,
    /// A Python that has that client's dependencies. None: the client is left out.
    pub python: Option<PathBuf>,
}

/// The cluster and its loads.
struct Upgrade {
    exercise: Exercise,
    queue: QueueLoad,
    cache: CacheLoad,
    collections: Option<CollectionLoad>,
    /// The cache's figures for the deaths of leaders.
    failovers: Figures,
}

/// Each cycle rolls every node forward, and back. The figures of the cluster that is killed begin with `killed_`.
///
/// # Errors
/// If the harness itself fails, a node does not start on the release's data, or a service stops.
pub async fn upgrade(
    options: DrillOptions,
    cluster: ClusterOptions,
    from: &Release,
) -> anyhow::Result<Outcome> {
    let cluster = ClusterOptions {
        program: Some(from.programs.join("lockstep-node")),
        // The Redis clients have no TLS.
        front_ends: cluster.protection == Protection::Off,
        ..cluster.with_env("LOCKSTEP_SNAPSHOT_ENTRIES", SNAPSHOT_ENTRIES)
    };
    // A directory that was asked for is the second cluster's.
    let temporary = ClusterOptions {
        dir: None,
        ..cluster.clone()
    };
    let mut first = Upgrade::start(options.clone(), temporary).await?;
    let upgraded = first.full_stop(from, Stop::Kill).await;
    upgraded.map_err(|error| first.exercise.cluster.explain(error))?;
    let killed = first.finish().await?;
    if !killed.verdict.is_clean() {
        return Ok(killed);
    }

    let cycles = options.cycles;
    let mut second = Upgrade::start(options, cluster).await?;
    let exercise = &mut second.exercise;
    exercise.include("killed", &killed.figures, killed.verdict);
    let upgraded = async {
        second.full_stop(from, Stop::Terminate).await?;
        second.roll(cycles).await
    };
    let upgraded = upgraded.await;
    upgraded.map_err(|error| second.exercise.cluster.explain(error))?;
    second.finish().await
}

impl Upgrade {
    async fn start(options: DrillOptions, cluster: ClusterOptions) -> anyhow::Result<Self> {
        let expectations = Expectations {
            sessions_survive: true,
        };
        let mut exercise =
            Exercise::start_with_ttl("upgrade", options, cluster, expectations, Some(TTL)).await?;
        let (endpoints, rng) = (exercise.cluster.endpoints(), &mut exercise.rng);
        let (cluster, policy) = (&exercise.cluster, WritePolicy::Back);
        let cache = CacheLoad::start(&endpoints, "drill", CLIENTS, policy, rng.random()).await?;
        let ports = (0..cluster.size()).map(|at| Ok(cluster.addresses(at)?.redis));
        let ports = ports.collect::<anyhow::Result<_>>()?;
        let has_ports = cluster.options().front_ends;
        Ok(Self {
            queue: QueueLoad::start(&endpoints, "drill", CLIENTS, rng.random()).await?,
            collections: has_ports.then(|| CollectionLoad::start(ports, cache.ledger(), rng)),
            cache,
            exercise,
            failovers: Figures::new("cache"),
        })
    }

    /// Waits until every service has served after now, and then goes on with other keys of the cache.
    async fn serving(&mut self, when: &str) -> anyhow::Result<()> {
        let now = self.exercise.now();
        if self.exercise.serving(when, now).await? == Going::Stuck {
            bail!("locks are not granted {when}");
        }
        self.queue.serving().await?;
        self.cache.serving().await?;
        if let Some(collections) = &self.collections {
            collections.serving().await?;
        }
        self.cache.ledger().next_cycle();
        Ok(())
    }

    /// The longest time without a grant on any shard since then, in seconds.
    fn longest_gap(&self, since: Moment) -> f64 {
        let shards: Vec<u32> = (1..=self.exercise.cluster.options().shards).collect();
        let gaps = self.exercise.gaps(&shards, since);
        gaps.into_iter().fold(0.0, f64::max)
    }

    async fn finish(mut self) -> anyhow::Result<Outcome> {
        let rng = StdRng::from_rng(&mut self.exercise.rng);
        let (mut of_queue, mut of_cache) = (Figures::new("queue"), self.failovers);
        let queue = queue::judge(
            &mut of_queue,
            self.queue.finish().await?,
            Some(queue::GAP_LIMIT),
        );
        let mut summary = self.cache.finish(rng).await?;
        if let Some(collections) = self.collections {
            collections.finish(&mut summary, &mut of_cache).await?;
        }
        let cache = cache::judge(&mut of_cache, summary);
        self.exercise.include("queue", &of_queue, queue);
        self.exercise.include("cache", &of_cache, cache);
        self.exercise.finish().await
    }
}
