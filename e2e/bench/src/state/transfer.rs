//! A large shard moves to a new node while clients use it.
//!
//! Invariant: it is over when the new node votes in the shard, and the one that gave its replica up has none.

use std::time::{Duration, Instant};

use anyhow::Context;
use lockstep_client::QueueSettings;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    console::say,
    figure::Figures,
    poll::until,
};
use tokio::time::sleep;

use super::{MIB, pairs::Pairs};
use crate::queues::bulk::Bulk;

const QUEUE: &str = "large";
/// The only data shard.
const SHARD: u32 = 1;
/// Of each message.
const BYTES: usize = 64 << 10;
/// Nodes that found the cluster; one more comes.
const FOUNDERS: usize = 3;
/// Sessions that lock and unlock meanwhile.
const SESSIONS: usize = 16;
/// How long they do so before, for comparison.
const CALM: Duration = Duration::from_secs(5);
/// The slowest move that is waited for: so many mebibytes a second, and this long besides.
const SLOWEST_MIB: u64 = 4;
const LIMIT: Duration = Duration::from_secs(300);

/// Fills a shard with so many mebibytes of messages, adds a node, and empties one of the others.
///
/// # Errors
/// If the cluster fails, or the shard does not move.
pub async fn run(mib: u64, figures: &mut Figures) -> anyhow::Result<()> {
    let options = ClusterOptions {
        own_group: true,
        nodes: FOUNDERS + 1,
        founders: FOUNDERS,
        shards: SHARD,
        ..ClusterOptions::new("transfer")
    };
    let mut cluster = Cluster::start(options).await?;
    let ran = measure(&mut cluster, mib, figures).await;
    ran.map_err(|error| cluster.explain(error))
}

async fn measure(cluster: &mut Cluster, mib: u64, figures: &mut Figures) -> anyhow::Result<()> {
    figures.set("mib", mib);
    let bulk = Bulk::new(cluster, QUEUE, (mib << 20) / BYTES as u64, BYTES);
    let settings = QueueSettings {
        partitions: 1,
        ..QueueSettings::default()
    };
    bulk.create(&settings).await?;
    let begin = Instant::now();
    bulk.publish().await?;
    let size = bulk.payload() / MIB;
    let filled = begin.elapsed().as_secs_f64();
    say(format_args!("{size:.0} MiB published in {filled:.0} s"));

    let pairs = Pairs::start(cluster, SESSIONS).await?;
    sleep(CALM).await;
    let calm = pairs.take();
    let leader = cluster.leader_of(SHARD).await.context("no leader")?;
    let leaves = (leader + 1) % FOUNDERS;
    let begin = Instant::now();
    cluster.restart(FOUNDERS).await?;
    cluster.drain(leaves).await?;
    let limit = LIMIT + Duration::from_secs(mib / SLOWEST_MIB);
    until("the new node has the shard", limit, || async {
        let voters = cluster.voters(leader, SHARD).await;
        let voters = voters.map_err(|error| format!("{error:#}"))?;
        match voters.contains(&FOUNDERS) && !voters.contains(&leaves) {
            true => Ok(()),
            false => Err(format!("nodes {voters:?} vote")),
        }
    })
    .await?;
    let seconds = begin.elapsed().as_secs_f64();
    let moving = pairs.take();
    pairs.finish().await?;

    figures.note("transfer", seconds, "s");
    figures.note("transfer_pace", size / seconds, "MiB/s");
    figures.note(
        "transfer_longest_gap",
        moving.longest_gap.as_secs_f64() * 1e3,
        "ms",
    );
    figures.note(
        "transfer_longest_gap_before",
        calm.longest_gap.as_secs_f64() * 1e3,
        "ms",
    );
    figures.note(
        "transfer_rate_over_before",
        moving.rate() / calm.rate(),
        "ratio",
    );
    Ok(())
}
