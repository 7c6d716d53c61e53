//! Bytes that reach the disk for each byte that clients send: for locks, and for messages that are consumed at once,
//! and that stay.
//!
//! Invariant: what the nodes put off, flushes and snapshots, is waited for and counted.

use std::time::{Duration, Instant};

use anyhow::ensure;
use lockstep_client::QueueSettings;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    figure::Figures,
};
use tokio::time::sleep;

use super::{MIB, pairs::Pairs};
use crate::{
    peer::lockstep::start_nodes,
    queues::bulk::Bulk,
    usage::{ProcessId, written},
};

/// Sessions that lock and unlock.
const SESSIONS: usize = 64;
/// Sizes of messages.
const SIZES: [usize; 2] = [1 << 10, 64 << 10];
/// Nodes that write less in [`MOMENT`] are done.
const STILL: f64 = MIB;
const MOMENT: Duration = Duration::from_secs(1);
/// How long they may take for that.
const STILL_LIMIT: Duration = Duration::from_secs(30);
/// Bytes of all log entries that a node has written, with what belongs to them.
const LOGGED: &str = "lockstep_storage_log_written_bytes";

/// Has locks taken for so many seconds, and then publishes so many mebibytes of messages of each size: twice, with and
/// without consumers.
///
/// # Errors
/// If the cluster fails.
pub async fn run(seconds: u64, mib: u64, figures: &mut Figures) -> anyhow::Result<()> {
    let options = ClusterOptions {
        own_group: true,
        ..ClusterOptions::new("writes").with_lock_shards(0)
    };
    let (mut cluster, servers) = start_nodes(options).await?;
    let ran = measure(&cluster, &servers, (seconds, mib), figures).await;
    ran.map_err(|error| cluster.explain(error))
}

async fn measure(
    cluster: &Cluster,
    servers: &[ProcessId],
    (seconds, mib): (u64, u64),
    figures: &mut Figures,
) -> anyhow::Result<()> {
    figures.set("seconds", seconds);
    figures.set("mib", mib);
    let before = still(servers).await?;
    let logged = log_bytes(cluster).await?;
    let pairs = Pairs::start(cluster, SESSIONS).await?;
    sleep(Duration::from_secs(seconds)).await;
    let seen = pairs.take();
    pairs.finish().await?;
    let logged = log_bytes(cluster).await? - logged;
    ensure!(logged > 0.0, "the nodes do not count {LOGGED}");
    let device = still(servers).await? - before;
    figures.note("locks_rate", seen.rate(), "pairs/s");
    figures.note("locks_device_bytes_per_log_byte", device / logged, "ratio");

    for (stay, consumed) in [("consumed", true), ("kept", false)] {
        for bytes in SIZES {
            let queue = format!("{stay}-{bytes}");
            let messages = (mib << 20) / bytes as u64;
            let bulk = Bulk::new(cluster, &queue, messages, bytes);
            bulk.create(&QueueSettings::default()).await?;
            let before = still(servers).await?;
            if consumed {
                tokio::try_join!(bulk.publish(), bulk.consume())?;
            } else {
                bulk.publish().await?;
            }
            let device = still(servers).await? - before;
            // Each node has a replica of each shard.
            let sent = bulk.payload() * servers.len() as f64;
            let name = format!("messages_{bytes}_{stay}_device_bytes_per_byte");
            figures.note(&name, device / sent, "ratio");
        }
    }
    Ok(())
}

/// What the nodes have written in all, once they write next to nothing.
async fn still(servers: &[ProcessId]) -> anyhow::Result<f64> {
    let begin = Instant::now();
    let mut before = written(servers)?;
    loop {
        sleep(MOMENT).await;
        let now = written(servers)?;
        if now - before < STILL {
            return Ok(now);
        }
        ensure!(
            begin.elapsed() < STILL_LIMIT,
            "the nodes do not stop writing: {} MiB in the last {MOMENT:?}",
            (now - before) / MIB
        );
        before = now;
    }
}

async fn log_bytes(cluster: &Cluster) -> anyhow::Result<f64> {
    let mut sum = 0.0;
    for at in 0..cluster.size() {
        sum += cluster.metrics(at).await?.sum(LOGGED);
    }
    Ok(sum)
}
