//! Nearly all values and messages die, and the disks have to shrink to what is left, on a cluster that is idle by then.
//!
//! Invariant: what is left is read back, byte for byte, after the space was reclaimed.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use lockstep_client::{Client, Message, NamespaceOptions, QueueSettings};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    console::say,
    credentials::client_config,
    figure::{Figures, Goal},
};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{sleep, timeout};

use super::Outcome;
use crate::checker::{Verdict, Violation};

/// Of the queue and the namespace.
const NAME: &str = "reclaim";
/// One in so many values and messages stays.
const ONE_IN: usize = 100;
const DELAY: Duration = Duration::from_secs(86_400);
/// Deletions and deliveries that are under way at a time.
const CONCURRENCY: u32 = 256;
/// Longer than a delivery's lease, which may have to run out.
const DELIVERY_LIMIT: Duration = Duration::from_secs(90);
/// How soon the space has to be back.
const LIMIT: Duration = Duration::from_secs(120);
/// Between two looks at the disks.
const LOOK: Duration = Duration::from_secs(1);
const MIB: f64 = 1_048_576.0;

/// What is written, of which a hundredth stays.
#[derive(Clone, Copy, Debug)]
pub struct MostlyDead {
    /// Cached values.
    pub values: usize,
    /// Messages. Those that stay are delayed by a day, and the others are consumed at once.
    pub messages: usize,
    /// Of each value and message.
    pub bytes: usize,
    /// From which their content is drawn.
    pub seed: u64,
}

impl MostlyDead {
    /// Writes all, and deletes or consumes what does not stay.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn write(&self, client: &Client) -> anyhow::Result<()> {
        let options = NamespaceOptions::new().spread(true);
        client.namespaces().create_with(NAME, &options).await?;
        let (cache, queues) = (client.cache(NAME), client.queues());
        for first in (0..self.values).step_by(ONE_IN) {
            let keys = first..self.values.min(first + ONE_IN);
            let values = keys.map(|nth| (nth.to_string(), self.content(nth)));
            cache.put_many(values).await?;
        }
        let dead = (0..self.values).filter(|nth| nth % ONE_IN != 0);
        let deletions = stream::iter(dead).map(|nth| cache.delete(nth.to_string()).into_future());
        let mut deletions = deletions.buffer_unordered(CONCURRENCY as usize);
        while deletions.try_next().await?.is_some() {}

        queues.create(NAME, &QueueSettings::default()).await?;
        tokio::try_join!(self.publish(client), self.consume(client))?;
        Ok(())
    }

    async fn publish(&self, client: &Client) -> anyhow::Result<()> {
        let producer = client.queues().producer(NAME);
        for first in (0..self.messages).step_by(ONE_IN) {
            let delayed = Message::new(self.content(first)).with_delay(DELAY);
            let mut confirmations = vec![producer.send(delayed).await?];
            for nth in first + 1..self.messages.min(first + ONE_IN) {
                confirmations.push(producer.send(self.content(nth)).await?);
            }
            try_join_all(confirmations).await?;
        }
        producer.close().await;
        Ok(())
    }

    async fn consume(&self, client: &Client) -> anyhow::Result<()> {
        let mut consumer = client.queues().consumer(NAME, CONCURRENCY);
        let (mut seen, mut acks) = (BTreeSet::new(), Vec::new());
        while seen.len() < self.messages - self.messages.div_ceil(ONE_IN) {
            let delivery = timeout(DELIVERY_LIMIT, consumer.next()).await;
            let delivery = delivery.context("no message came")??;
            seen.insert((delivery.partition, delivery.sequence));
            acks.push(delivery.ack());
            if acks.len() >= ONE_IN {
                try_join_all(acks.drain(..)).await?;
            }
        }
        try_join_all(acks).await?;
        consumer.close().await;
        Ok(())
    }

    /// Reads what stays.
    ///
    /// # Errors
    /// If it is not what was written, or a request fails.
    pub async fn check(&self, client: &Client) -> anyhow::Result<()> {
        let (cache, queues) = (client.cache(NAME), client.queues());
        for nth in (0..self.values).step_by(ONE_IN) {
            let found = cache.get(nth.to_string()).await?;
            let is_same = found.is_some_and(|entry| entry.value == self.content(nth));
            ensure!(is_same, "value {nth} is missing or changed");
        }
        let mut delayed = (0..self.messages).step_by(ONE_IN);
        // One producer's messages are in one partition, in order.
        for partition in queues.get(NAME).await?.partitions {
            let mut after = 0;
            loop {
                let page = queues.peek(NAME, partition.partition, after, 100).await?;
                let Some(last) = page.last() else { break };
                after = last.sequence;
                for found in page {
                    let nth = delayed.next().context("a consumed message is back")?;
                    let is_same = found.message.data == self.content(nth);
                    ensure!(is_same, "message {nth} is missing or changed");
                }
            }
        }
        ensure!(delayed.next().is_none(), "delayed messages are missing");
        Ok(())
    }

    const fn live_bytes(&self) -> usize {
        (self.values.div_ceil(ONE_IN) + self.messages.div_ceil(ONE_IN)) * self.bytes
    }

    /// It does not compress.
    fn content(&self, nth: usize) -> Vec<u8> {
        let mut bytes = vec![0; self.bytes];
        StdRng::seed_from_u64(self.seed ^ nth as u64).fill_bytes(&mut bytes);
        bytes
    }
}

/// The bytes that the files in a directory take on disk. Files that vanish meanwhile count as nothing.
#[must_use]
pub fn disk_use(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => disk_use(&entry.path()),
        Ok(found) => found.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}

/// Of the node that uses the most, in MiB.
fn largest(cluster: &Cluster) -> anyhow::Result<f64> {
    let mut most = 0;
    for at in 0..cluster.size() {
        most = most.max(disk_use(&cluster.data_dir(at)?));
    }
    Ok(most as f64 / MIB)
}

/// What `docs/operate/operating.md` allows a node beside twice the live bytes, in MiB.
async fn fixed_part(cluster: &Cluster) -> anyhow::Result<f64> {
    let samples = cluster.metrics(0).await?;
    let segment = samples.sum("lockstep_raft_log_budget_bytes") / MIB / 16.0;
    let replicas = f64::from(cluster.options().shards + 1);
    Ok(6.0 * segment.clamp(4.0, 64.0) + 2.0 * replicas + 8.0)
}

/// Writes, watches the disks for two minutes, kills all nodes, and reads what is left.
///
/// # Errors
/// If the harness itself fails.
pub async fn reclaim(load: MostlyDead, cluster: ClusterOptions) -> anyhow::Result<Outcome> {
    say(format_args!("reclaim: seed {}", load.seed));
    let mut cluster = Cluster::start(cluster).await?;
    let client = Client::connect(client_config(cluster.endpoints())).await?;
    load.write(&client).await?;
    let (idle, loaded) = (Instant::now(), largest(&cluster)?);
    let (live, fixed) = (load.live_bytes() as f64 / MIB, fixed_part(&cluster).await?);
    let bound = 2.0 * live + fixed;
    let (mut used, mut within) = (loaded, None);
    while idle.elapsed() < LIMIT {
        used = largest(&cluster)?;
        within = (used <= bound).then(|| within.unwrap_or_else(|| idle.elapsed()));
        sleep(LOOK).await;
    }

    cluster.kill_all().await?;
    cluster.spawn_all()?;
    cluster.wait_all_ready().await?;
    let mut verdict = Verdict::default();
    if used > bound {
        let what = format!("a node uses at most {bound:.0} MiB of disk, not {used:.0}");
        verdict.report(Violation::Unmet { what });
    }
    if let Err(error) = load.check(&client).await {
        let what = format!("what is alive stays: {error:#}");
        verdict.report(Violation::Unmet { what });
    }

    let mut figures = Figures::new("reclaim");
    figures.set("load", format_args!("{load:?}"));
    let written = (load.values + load.messages) * load.bytes;
    figures.note("written", written as f64 / MIB, "MiB");
    figures.note("live", live, "MiB");
    figures.note("fixed_part", fixed, "MiB");
    figures.note("disk_after_load", loaded, "MiB");
    figures.judge("disk_at_end", used, "MiB", Goal::at_most(bound));
    let took = within.map_or(f64::NAN, |took| took.as_secs_f64());
    let soon = Goal::at_most(LIMIT.as_secs_f64());
    figures.judge("until_within_bound", took, "s", soon);
    Ok(Outcome::of_cluster(cluster, figures, verdict).await)
}
