//! Floods an evicting namespace on small nodes under a Zipf load, and compares its hit ratio with that of Redis.
//!
//! Invariant: both caches get the same keys at the same moments, because Redis counts ages in whole seconds.

mod peer;

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::future::{OptionFuture, try_join_all};
use lockstep_client::{Cache, Client, ClientConfig, Eviction, NamespaceSettings, SessionOptions};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    console::say,
    credentials::client_config,
    figure::{Figures, Goal},
};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{Instant, sleep};

use self::peer::{Connection, Peer};
use super::Outcome;
use crate::checker::{Verdict, Violation};

const NAMESPACE: &str = "evict";
/// Bytes of each key.
const KEY_BYTES: u64 = 10;
/// The skew of the load: YCSB's.
const EXPONENT: f64 = 0.99;
/// Between two locks, and two looks at the sizes.
const PAUSE: Duration = Duration::from_millis(50);

/// What the drill is asked to do.
#[derive(Clone, Debug)]
pub struct EvictOptions {
    /// The namespace's limit in each shard.
    pub max_bytes: u64,
    /// Of each value.
    pub value_bytes: u64,
    /// How many times the limit is written; there are as many times more keys than fit.
    pub times: u64,
    /// The memory of each node.
    pub memory_mib: u64,
    /// Data shards.
    pub shards: u32,
    /// How many read, and write what they miss. They are spread over the nodes.
    pub clients: usize,
    /// From which the keys are drawn.
    pub seed: u64,
}

/// What the clients share.
struct Run {
    /// The sum of the weights of the keys up to each.
    weights: Vec<f64>,
    value: Bytes,
    /// Misses after which it ends.
    writes: u64,
    reads: AtomicU64,
    misses: AtomicU64,
    redis_misses: AtomicU64,
    refusals: AtomicU64,
    verdict: Mutex<Verdict>,
}

/// What was seen beside the load.
#[derive(Default)]
struct Seen {
    locks: u64,
    refused_locks: u64,
    peak_bytes: u64,
    peak_memory: f64,
}

/// See the module. Without a Redis, the comparison is left out.
///
/// # Errors
/// If the harness itself fails.
pub async fn evict(options: EvictOptions, cluster: ClusterOptions) -> anyhow::Result<Outcome> {
    say(format_args!("evict: {options:?}"));
    let fit = options.max_bytes / (KEY_BYTES + options.value_bytes) * u64::from(options.shards);
    ensure!(fit > 0, "no value fits into --max-bytes");
    let cluster = cluster.with_shards(options.shards);
    let cluster =
        Cluster::start(cluster.with_env("LOCKSTEP_MEMORY_MIB", options.memory_mib)).await?;
    let admin = Client::connect(client_config(cluster.endpoints())).await?;
    let settings = NamespaceSettings {
        max_bytes: Some(options.max_bytes),
        ..NamespaceSettings::default()
    };
    let namespaces = admin.namespaces();
    namespaces
        .create_with_eviction(NAMESPACE, &settings, Eviction::Lru)
        .await?;
    let mut caches = Vec::new();
    for endpoint in cluster.endpoints() {
        let config = ClientConfig {
            only_endpoints: true,
            ..client_config(vec![endpoint])
        };
        caches.push(Client::connect(config).await?.cache(NAMESPACE));
    }
    let run = Run::new(fit * options.times, options.value_bytes)?;
    let mut peer = Peer::start().await?;
    let connections = peer.iter().cycle().take(options.clients).map(Peer::connect);
    let mut connections = try_join_all(connections).await?.into_iter();
    let clients = caches.iter().cycle().take(options.clients).zip(0..);
    let clients = clients.map(|(cache, nth)| {
        run.read_and_fill(cache, connections.next(), options.seed.wrapping_add(nth))
    });
    let (began, mut seen) = (Instant::now(), Seen::default());
    let holding = OptionFuture::from(
        peer.as_ref()
            .map(|peer| peer.hold(fit, options.value_bytes)),
    );
    tokio::select! {
        done = try_join_all(clients) => drop(done?),
        Some(failed) = holding => failed?,
        failed = run.lock_and_look(&cluster, &admin, &mut seen) => failed?,
    }
    let mut figures = run.figures(&options, &seen, peer.is_some());
    figures.note("duration", began.elapsed().as_secs_f64(), "s");
    figures.note(
        "values",
        namespaces.get(NAMESPACE).await?.keys as f64,
        "count",
    );
    match &mut peer {
        Some(peer) => figures.note("redis_values", peer.keys().await? as f64, "count"),
        None => say("no redis-server: LOCKSTEP_REDIS names one to compare with"),
    }
    Ok(Outcome::of_cluster(cluster, figures, run.verdict.into_inner()).await)
}

fn key(rank: u64) -> String {
    format!("{rank:0width$}", width = KEY_BYTES as usize)
}

impl Run {
    fn new(keys: u64, value_bytes: u64) -> anyhow::Result<Self> {
        let weights = (1..=keys).scan(0.0, |sum, rank| {
            *sum += (rank as f64).powf(-EXPONENT);
            Some(*sum)
        });
        Ok(Self {
            weights: weights.collect(),
            value: (0..usize::try_from(value_bytes)?)
                .map(|_| rand::random::<u8>())
                .collect(),
            writes: keys,
            reads: AtomicU64::new(0),
            misses: AtomicU64::new(0),
            redis_misses: AtomicU64::new(0),
            refusals: AtomicU64::new(0),
            verdict: Mutex::default(),
        })
    }

    /// One client: reads keys, and writes those that are missing.
    async fn read_and_fill(
        &self,
        cache: &Cache,
        mut redis: Option<Connection>,
        seed: u64,
    ) -> anyhow::Result<()> {
        let mut random = StdRng::seed_from_u64(seed);
        let total = *self.weights.last().context("no keys")?;
        while self.misses.load(Ordering::Relaxed) < self.writes {
            let drawn = random.random_range(0.0..total);
            let key = key(self.weights.partition_point(|sum| *sum <= drawn) as u64);
            self.reads.fetch_add(1, Ordering::Relaxed);
            if let Err(error) = self.read_or_fill(cache, &key).await {
                self.refusals.fetch_add(1, Ordering::Relaxed);
                self.violated(format!("no request of the cache is refused: {error:#}"));
            }
            if let Some(redis) = &mut redis
                && !redis.read_or_fill(&key, &self.value).await?
            {
                self.redis_misses.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    async fn read_or_fill(&self, cache: &Cache, key: &str) -> anyhow::Result<()> {
        if cache.get(key).await?.is_none() {
            self.misses.fetch_add(1, Ordering::Relaxed);
            let _written = cache.put(key, self.value.clone()).await?;
        }
        Ok(())
    }

    /// Takes locks in all shards and notes sizes, until it is dropped.
    async fn lock_and_look(
        &self,
        cluster: &Cluster,
        client: &Client,
        seen: &mut Seen,
    ) -> anyhow::Result<()> {
        let session = client.open_session(SessionOptions::default()).await?;
        for node in (0..cluster.size()).cycle() {
            seen.locks += 1;
            match session
                .lock(format!("evict/{}", seen.locks))
                .acquire()
                .await
            {
                Ok(guard) => drop(guard.release().await?),
                Err(error) => {
                    seen.refused_locks += 1;
                    self.violated(format!("no lock is refused: {error}"));
                }
            }
            let bytes = client.namespaces().get(NAMESPACE).await?.bytes;
            seen.peak_bytes = seen.peak_bytes.max(bytes);
            let status = cluster.process_file(node, "status")?;
            let resident = status
                .lines()
                .find_map(|line| line.strip_prefix("RssAnon:"));
            let kibibytes = resident.and_then(|line| line.split_whitespace().next());
            let kibibytes: f64 = kibibytes.context("no RssAnon")?.parse()?;
            seen.peak_memory = seen.peak_memory.max(kibibytes / 1_024.0);
            sleep(PAUSE).await;
        }
        Ok(())
    }

    fn violated(&self, what: String) {
        self.verdict.lock().report(Violation::Unmet { what });
    }

    fn figures(&self, options: &EvictOptions, seen: &Seen, has_redis: bool) -> Figures {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64;
        let hit_ratio = |misses| 100.0 * (1.0 - count(misses) / count(&self.reads));
        let limit = options.max_bytes as f64 * f64::from(options.shards);
        let written = count(&self.misses) * (KEY_BYTES + options.value_bytes) as f64;
        let none = Goal::exactly(0.0);
        let mut figures = Figures::new("evict");
        figures.set("options", format!("{options:?}"));
        figures.note("reads", count(&self.reads), "count");
        figures.note("written_over_limit", written / limit, "ratio");
        figures.judge("refused_requests", count(&self.refusals), "count", none);
        let peak = seen.peak_bytes as f64 / limit;
        figures.judge(
            "peak_bytes_over_limit",
            peak,
            "ratio",
            Goal::at_most(1.1).with_limit(1.5),
        );
        figures.note("locks", seen.locks as f64, "count");
        figures.judge("refused_locks", seen.refused_locks as f64, "count", none);
        figures.note("peak_memory", seen.peak_memory, "MiB");
        figures.note("hit_ratio", hit_ratio(&self.misses), "%");
        if has_redis {
            figures.note("redis_hit_ratio", hit_ratio(&self.redis_misses), "%");
            let behind = hit_ratio(&self.redis_misses) - hit_ratio(&self.misses);
            figures.judge(
                "hit_ratio_behind_redis",
                behind,
                "points",
                Goal::at_most(5.0).with_limit(25.0),
            );
        }
        figures
    }
}
