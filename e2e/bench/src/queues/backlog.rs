//! What it costs to leave messages lying: published at once, with nobody who consumes; then all nodes are killed and
//! started again, and everything is consumed.
//!
//! Invariant: all that was confirmed comes out, or the run fails.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Context;
use lockstep_client::QueueSettings;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    figure::{Figures, Goal},
    poll::until,
};

use super::bulk::Bulk;

/// Of each message: small ones show what is kept beside them.
const BYTES: usize = 256;
const QUEUE: &str = "backlog";
/// What a node may keep on disk of a backlog that is gone, in bytes: its budget for logs.
const DISK_LEFT_GOAL: f64 = 1024.0 * MIB;
/// How long it may take to give the rest back.
const FREE_LIMIT: Duration = Duration::from_secs(20);
const MIB: f64 = 1024.0 * 1024.0;

/// Leaves so many messages lying in a cluster of its own, and adds what that costs.
///
/// # Errors
/// If the cluster fails, or does not give back what it has confirmed.
pub async fn run(messages: u64, figures: &mut Figures) -> anyhow::Result<()> {
    let options = ClusterOptions {
        own_group: true,
        ..ClusterOptions::new("backlog")
    };
    let mut cluster = Cluster::start(options).await?;
    let bulk = Bulk::new(&cluster, QUEUE, messages, BYTES);
    let ran = measure(&mut cluster, &bulk, figures).await;
    ran.map_err(|error| cluster.explain(error))
}

async fn measure(cluster: &mut Cluster, bulk: &Bulk, figures: &mut Figures) -> anyhow::Result<()> {
    figures.set("backlog", bulk.messages());
    bulk.create(&QueueSettings::default()).await?;
    let empty = memory(cluster).await?;
    let published = bulk.publish().await?;
    note_rates(figures, "publish", &published.rates());
    let rates = published.rates();
    let (first, last) = (rates.first(), rates.last());
    let (first, last) = first.zip(last).context("there are parts")?;
    figures.judge(
        "backlog_publish_last_over_first_tenth",
        last / first,
        "ratio",
        Goal::at_least(0.8),
    );
    let used = (memory(cluster).await? - empty) / MIB;
    figures.judge("backlog_memory", used, "MiB", Goal::at_most(100.0));
    let fill: f64 = rates.iter().map(|rate| first / rate).sum();
    figures.judge(
        "backlog_fill_all_over_tenth",
        fill,
        "ratio",
        Goal::at_most(12.0),
    );
    crate::scrape::judge("backlog_scrape", cluster, figures).await?;
    let payload = bulk.payload();
    let full = disk(cluster)?;
    figures.note("backlog_disk_bytes_per_byte", full / payload, "ratio");

    cluster.kill_all().await?;
    let killed = Instant::now();
    cluster.spawn_all()?;
    cluster.wait_all_ready().await?;
    let opened = killed.elapsed().as_secs_f64();
    figures.judge("backlog_open", opened, "s", Goal::seconds(5.0));

    let drained = bulk.consume().await?;
    let rates = drained.rates();
    note_rates(figures, "drain", &rates);
    let slowest = rates.iter().copied().fold(f64::INFINITY, f64::min);
    let fastest = rates.iter().copied().fold(0.0, f64::max);
    figures.note(
        "backlog_drain_slowest_over_fastest_tenth",
        slowest / fastest,
        "ratio",
    );
    let freed = until("the disk space is back", FREE_LIMIT, || async {
        match disk(cluster) {
            Ok(bytes) if bytes <= DISK_LEFT_GOAL => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    // The figure says so if it is not.
    let _ = freed.await;
    figures.note("backlog_disk_full", full / MIB, "MiB");
    let goal = Goal::at_most(DISK_LEFT_GOAL / MIB);
    figures.judge("backlog_disk_left", disk(cluster)? / MIB, "MiB", goal);
    Ok(())
}

fn note_rates(figures: &mut Figures, what: &str, rates: &[f64]) {
    for (part, rate) in (1..).zip(rates) {
        figures.note(&format!("backlog_{what}_tenth_{part}"), *rate, "messages/s");
    }
}

/// What a node uses for itself, on average.
async fn memory(cluster: &Cluster) -> anyhow::Result<f64> {
    let mut sum = 0.0;
    for node in 0..cluster.size() {
        let samples = cluster.metrics(node).await?;
        sum += samples.sum("lockstep_memory_used_bytes");
    }
    Ok(sum / cluster.size() as f64)
}

/// What a node has on disk, on average.
fn disk(cluster: &Cluster) -> anyhow::Result<f64> {
    let mut sum = 0;
    for node in 0..cluster.size() {
        sum += size(&cluster.data_dir(node)?)?;
    }
    Ok(sum as f64 / cluster.size() as f64)
}

fn size(dir: &Path) -> anyhow::Result<u64> {
    /// Of `st_blocks`, whatever the file system's blocks are (stat(2)).
    const BLOCK: u64 = 512;
    let mut sum = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // A file may go while it is looked at.
        let Ok(metadata) = entry.metadata() else {
            continue;
        };
        sum += if metadata.is_dir() {
            size(&entry.path()).unwrap_or_default()
        } else {
            metadata.blocks() * BLOCK
        };
    }
    Ok(sum)
}
