//! What is measured of Lockstep alone: hits of a near cache, memory, and caches that are too small.
//!
//! Invariant: each probe has a cluster of its own, so that none uses memory that another has freed.

use std::{
    hint::black_box,
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use lockstep_client::CacheError;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    figure::{Figures, Goal},
};

use super::store::{
    Store as _, VALUE,
    lockstep::{Lockstep, Policy},
};

/// Keys that a near cache is read from.
const NEAR_KEYS: u32 = 1_000;
/// Keys of one request.
const BATCH: usize = 500;
/// Requests under way.
const AT_ONCE: usize = 4;
/// The small cache, in MiB.
const SMALL_MIB: u32 = 64;
/// Counters of the eviction storm: three times what the smallest cache holds.
const STORM_KEYS: u32 = 20_000;
/// Increments of a batch that are under way at once: few enough for a busy machine to answer in time.
const STORM_AT_ONCE: usize = 32;
/// Keys that are read before memory is first measured, so that buffers do not count as lines.
const WARM_KEYS: u32 = 50_000;
/// A cache that evicts nothing, in MiB.
const AMPLE_MIB: u32 = 1 << 20;
/// A node samples its memory once a second.
const SAMPLING: Duration = Duration::from_millis(1_100);
const CAPACITY: &str = "LOCKSTEP_CACHE_CAPACITY_MIB";

type Key = [u8; 16];

fn key(nth: u32) -> Key {
    u128::from(nth).to_be_bytes()
}

/// Reads a near cache from one thread, with nothing else in the loop.
///
/// # Errors
/// If the cluster does not answer.
pub async fn near_hits(span: Duration, figures: &mut Figures) -> anyhow::Result<()> {
    let lockstep = Lockstep::start(ClusterOptions::new("bench-near")).await?;
    let cache = lockstep.namespace(Policy::Near).client(0)?;
    cache
        .put_many((0..NEAR_KEYS).map(|nth| (key(nth), &VALUE[..])))
        .await?;
    cache.get_many((0..NEAR_KEYS).map(key)).await?;
    let began = Instant::now();
    while began.elapsed() < span {
        for nth in 0..NEAR_KEYS {
            black_box(cache.get(key(nth)).await?);
        }
    }
    let rate = cache.near_cache_stats().hits as f64 / began.elapsed().as_secs_f64();
    figures.judge("near_hits_one_core", rate, "ops/s", Goal::at_least(5e6));
    Ok(())
}

/// Reads keys without values at a node that is not their home: one grows by the lines, the other by its directory.
///
/// # Errors
/// If the cluster does not answer, or the home moves.
pub async fn line_memory(keys: u32, figures: &mut Figures) -> anyhow::Result<()> {
    let options = ClusterOptions::new("bench-lines").with_shards(1);
    let lockstep = Lockstep::start(options.with_env(CAPACITY, AMPLE_MIB)).await?;
    let cluster = lockstep.cluster();
    let home = cluster.leader_of(1).await.context("no home")?;
    let agent = (home + 1) % cluster.size();
    let cache = lockstep.namespace(Policy::Back).client(agent)?;
    // A busy node takes a line for each miss only while the namespace has a near cache.
    let near = cache.clone().with_near_cache(1 << 10);
    near.put("near", &VALUE[..]).await?;
    near.get("near").await?;
    let lines = async || anyhow::Ok(cluster.metrics(agent).await?.sum("lockstep_cache_lines"));
    let read = async |keys: Vec<Key>| cache.get_many(keys).await.map(drop);
    in_batches(keys..keys.saturating_add(WARM_KEYS), &read).await?;
    let before = (
        resident(cluster, agent).await?,
        resident(cluster, home).await?,
    );
    let lines_before = lines().await?;
    in_batches(0..keys, &read).await?;
    let added = lines().await? - lines_before;
    ensure!(
        added > f64::from(keys) / 2.0,
        "{keys} reads took only {added} lines"
    );
    ensure!(
        cluster.leader_of(1).await == Some(home),
        "the home has moved"
    );
    let line = (resident(cluster, agent).await? - before.0) / added;
    figures.judge("memory_per_line", line, "bytes", Goal::at_most(160.0));
    let entry = (resident(cluster, home).await? - before.1) / added;
    figures.note("memory_per_line_at_home", entry, "bytes");
    Ok(())
}

/// Writes keys of 16 shards through one node's small cache.
///
/// # Errors
/// If the cluster does not answer.
pub async fn small_cache(keys: u32, figures: &mut Figures) -> anyhow::Result<()> {
    let options = ClusterOptions::new("bench-small").with_shards(16);
    let lockstep = Lockstep::start(options.with_env(CAPACITY, SMALL_MIB)).await?;
    let cluster = lockstep.cluster();
    let cache = lockstep.namespace(Policy::Back).client(0)?;
    let (before, began) = (resident(cluster, 1).await?, Instant::now());
    in_batches(0..keys, async |keys| {
        cache
            .put_many(keys.into_iter().map(|key| (key, &VALUE[..])))
            .await
    })
    .await?;
    let rate = f64::from(keys) / began.elapsed().as_secs_f64();
    figures.note("small_cache_writes", rate, "ops/s");
    let metrics = cluster.metrics(0).await?;
    let mib = metrics.sum("lockstep_cache_size_bytes") / f64::from(1 << 20);
    figures.note("small_cache_size", mib, "MiB");
    figures.note(
        "small_cache_evictions",
        metrics.sum("lockstep_cache_evictions"),
        "count",
    );
    // This node has every row, and no line. Its part of the directory and its storage's buffers count too.
    let row = (resident(cluster, 1).await? - before) / f64::from(keys);
    figures.note("small_cache_memory_per_row", row, "bytes");
    Ok(())
}

/// Writes a tenth of the keys, and then the rest: the cost of a key must not grow with their number.
///
/// # Errors
/// If the cluster does not answer.
pub async fn growth(keys: u32, figures: &mut Figures) -> anyhow::Result<()> {
    let options = ClusterOptions::new("bench-growth").with_env(CAPACITY, AMPLE_MIB);
    let lockstep = Lockstep::start(options).await?;
    let cache = lockstep.namespace(Policy::Lockstep).client(0)?;
    let write = async |keys: Vec<Key>| {
        cache
            .put_many(keys.into_iter().map(|key| (key, &VALUE[..])))
            .await
    };
    let began = Instant::now();
    in_batches(0..keys / 10, &write).await?;
    let tenth = began.elapsed().as_secs_f64();
    in_batches(keys / 10..keys, &write).await?;
    let all = began.elapsed().as_secs_f64();
    figures.note("growth_fill_tenth", tenth, "s");
    figures.note("growth_fill_all", all, "s");
    figures.judge(
        "growth_fill_all_over_tenth",
        all / tenth,
        "ratio",
        Goal::at_most(12.0),
    );
    crate::scrape::judge("growth_scrape", lockstep.cluster(), figures).await
}

/// Counts the same keys up through all nodes at once, with the smallest cache that a node can have: 1 MiB.
///
/// # Errors
/// If the cluster does not answer, nothing is evicted, or a count is wrong.
pub async fn eviction_storm(figures: &mut Figures) -> anyhow::Result<()> {
    let options = ClusterOptions::new("bench-storm").with_env(CAPACITY, 1);
    let lockstep = Lockstep::start(options).await?;
    let (cluster, namespace) = (lockstep.cluster(), lockstep.namespace(Policy::Back));
    let count_up = async |at| {
        let cache = namespace.client(at)?;
        let add = |key| cache.increment(key, 1).into_future();
        let batch = async |keys: Vec<Key>| {
            for keys in keys.chunks(STORM_AT_ONCE) {
                try_join_all(keys.iter().copied().map(add)).await?;
            }
            Ok(())
        };
        anyhow::Ok(in_batches(0..STORM_KEYS, batch).await?)
    };
    let (nodes, began) = (cluster.size(), Instant::now());
    try_join_all((0..nodes).map(&count_up)).await?;
    let rate = f64::from(STORM_KEYS) * nodes as f64 / began.elapsed().as_secs_f64();
    figures.note("storm_writes", rate, "ops/s");
    let metrics = cluster.metrics(0).await?;
    let evictions = metrics.sum("lockstep_cache_evictions");
    ensure!(evictions > 0.0, "nothing was evicted");
    figures.note("storm_evictions_of_one_node", evictions, "count");
    let mib = metrics.sum("lockstep_cache_size_bytes") / f64::from(1 << 20);
    figures.note("storm_cache_size", mib, "MiB");
    let counters = namespace.client(0)?.typed::<usize>();
    for first in (0..STORM_KEYS).step_by(BATCH) {
        for found in counters
            .get_many((first..STORM_KEYS).take(BATCH).map(key))
            .await?
        {
            let count = found.map(|entry| entry.value);
            ensure!(count == Some(nodes), "a counter is {count:?}, not {nodes}");
        }
    }
    Ok(())
}

async fn in_batches(
    keys: Range<u32>,
    work: impl AsyncFn(Vec<Key>) -> Result<(), CacheError>,
) -> Result<(), CacheError> {
    let batches = stream::iter(keys).map(key).chunks(BATCH).map(Ok);
    batches
        .try_for_each_concurrent(AT_ONCE, |keys| work(keys))
        .await
}

async fn resident(cluster: &Cluster, at: usize) -> anyhow::Result<f64> {
    tokio::time::sleep(SAMPLING).await;
    Ok(cluster.metrics(at).await?.sum("lockstep_memory_used_bytes"))
}
