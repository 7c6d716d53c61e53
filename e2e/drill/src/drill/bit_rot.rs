//! Flips bits in the files of running nodes, one node at a time, while messages and cached values are written and read.
//!
//! Every message and value is derived from a number, so each byte that comes back is checked. The load keeps a backlog
//! and more values than the nodes' caches hold, so that it reads from the disks.
//!
//! Invariant: a flip counts only if its node has found it. One in bytes that are no longer needed is made up for.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use lockstep_client::{Cache, Client, ClientConfig, NamespaceOptions, QueueSettings};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    console::say,
    credentials::client_config,
    figure::{Figures, Goal},
    poll::until,
};
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{DrillOptions, Outcome};
use crate::checker::{Verdict, Violation};

/// Of the queue and the namespace.
const NAME: &str = "bit-rot";
/// About 4 MB each: several times a node's cache, and many snapshots old.
const VALUES: u64 = 2_000;
const BACKLOG: u64 = 2_000;
/// Messages and values are written and read so many at a time, with this pause in between.
const STEP: u64 = 10;
const PAUSE: Duration = Duration::from_millis(20);
/// How long a request, a delivery or a repair may take before the drill gives up.
const LIMIT: Duration = Duration::from_secs(60);
/// At most so many bits are flipped for each that has to be found.
const FLIPS_PER_FIND: u32 = 5;

/// What the load has seen.
#[derive(Debug, Default)]
struct Seen {
    read: u64,
    wrong: u64,
    attempts: u64,
    longest_wait: Duration,
}

/// The bytes that belong to a number, which they begin with. Some are read with their whole entry, and others alone.
fn content(number: u64) -> Vec<u8> {
    let mut rng = StdRng::seed_from_u64(number);
    let most = if rng.random_ratio(1, 2) { 200 } else { 8_000 };
    let mut bytes = vec![0; rng.random_range(0..most)];
    rng.fill_bytes(&mut bytes);
    [number.to_be_bytes().to_vec(), bytes].concat()
}

/// The cached values, as the number that each key's content has.
struct Values {
    cache: Cache,
    numbers: Vec<u64>,
    seen: Seen,
}

impl Values {
    async fn write(&mut self, keys: std::ops::Range<u64>, rng: &mut StdRng) -> anyhow::Result<()> {
        let mut written = Vec::new();
        for key in keys {
            let number = self.numbers.get_mut(key as usize).context("no such key")?;
            *number = rng.random();
            written.push((key.to_string(), content(*number)));
        }
        Ok(self.cache.put_many(written).await?)
    }

    async fn read(&mut self, keys: std::ops::Range<u64>) -> anyhow::Result<()> {
        let began = Instant::now();
        let found = try_join_all(keys.clone().map(|key| self.cache.get(key.to_string()))).await?;
        self.seen.longest_wait = self.seen.longest_wait.max(began.elapsed());
        for (key, found) in keys.zip(found) {
            let expected = self
                .numbers
                .get(key as usize)
                .map(|number| content(*number));
            self.seen.read += 1;
            self.seen.wrong += u64::from(found.map(|found| found.value.to_vec()) != expected);
        }
        Ok(())
    }

    async fn read_all(&mut self) -> anyhow::Result<()> {
        for first in (0..VALUES).step_by(100) {
            self.read(first..VALUES.min(first + 100)).await?;
        }
        Ok(())
    }

    async fn run(&mut self, mut rng: StdRng, stop: &CancellationToken) -> anyhow::Result<()> {
        while !stop.is_cancelled() {
            let first = rng.random_range(0..VALUES - STEP);
            let count = rng.random_range(1..=STEP);
            self.write(first..first + count, &mut rng).await?;
            let first = rng.random_range(0..VALUES - STEP);
            self.read(first..first + STEP).await?;
            sleep(PAUSE).await;
        }
        Ok(())
    }
}

/// Publishes and consumes with a backlog until `stop`, and then empties the queue.
async fn messages(client: &Client, stop: &CancellationToken) -> anyhow::Result<Seen> {
    let producer = client.queues().producer(NAME);
    let mut consumer = client.queues().consumer(NAME, STEP as u32);
    let (mut seen, mut unseen, mut next) = (Seen::default(), BTreeSet::new(), 0);
    while !stop.is_cancelled() || !unseen.is_empty() {
        if !stop.is_cancelled() {
            let mut confirmations = Vec::new();
            for number in next..next + STEP {
                confirmations.push(producer.send(content(number)).await?);
                unseen.insert(number);
            }
            next += STEP;
            try_join_all(confirmations).await?;
            if next < BACKLOG {
                continue;
            }
            sleep(PAUSE).await;
        }
        let mut acks = Vec::new();
        for _ in 0..unseen.len().min(STEP as usize) {
            let began = Instant::now();
            let delivery = timeout(LIMIT, consumer.next()).await;
            let delivery =
                delivery.with_context(|| format!("{} messages do not come", unseen.len()))??;
            let data = &delivery.message.data;
            let number = data.first_chunk().copied().map_or(0, u64::from_be_bytes);
            unseen.remove(&number);
            seen.longest_wait = seen.longest_wait.max(began.elapsed());
            seen.read += 1;
            seen.wrong += u64::from(*data != content(number));
            seen.attempts += u64::from(delivery.attempts);
            acks.push(delivery.ack());
        }
        try_join_all(acks).await?;
    }
    producer.close().await;
    consumer.close().await;
    Ok(seen)
}

/// A node's counters.
#[derive(Clone, Copy, Debug)]
struct Counts {
    found: f64,
    repaired: f64,
    passes: f64,
}

async fn counts(cluster: &Cluster, at: usize) -> anyhow::Result<Counts> {
    let samples = cluster.metrics(at).await?;
    Ok(Counts {
        found: samples.sum("lockstep_damage_found_total"),
        repaired: samples.sum("lockstep_damage_repaired_total"),
        passes: samples.sum("lockstep_scrub_passes_total"),
    })
}

/// What became of the flips.
#[derive(Debug, Default)]
struct Flips {
    repaired: u32,
    unneeded: u32,
    unrepaired: Option<String>,
    longest: Duration,
}

async fn flip(cluster: &Cluster, wanted: u32, mut rng: StdRng) -> anyhow::Result<Flips> {
    let mut flips = Flips::default();
    while flips.repaired < wanted {
        let flipped = flips.repaired + flips.unneeded;
        ensure!(
            flipped < wanted * FLIPS_PER_FIND + 10,
            "only {} of {flipped} flips were found",
            flips.repaired
        );
        let at = rng.random_range(0..cluster.size());
        let before = counts(cluster, at).await?;
        let (bit, began) = (cluster.flip_bit(at, &mut rng)?, Instant::now());
        let settled = until(format!("{bit} is repaired"), LIMIT, || async {
            let now = counts(cluster, at)
                .await
                .map_err(|error| format!("{error:#}"))?;
            let is_found = now.found > before.found;
            // The pass that was under way may have been beyond the bit.
            match now.repaired >= now.found && (is_found || now.passes >= before.passes + 2.0) {
                true => Ok(is_found),
                false => Err(format!("{now:?}")),
            }
        });
        match settled.await {
            Ok(true) => {
                flips.repaired += 1;
                flips.longest = flips.longest.max(began.elapsed());
                say(format_args!(
                    "{}/{wanted}: {bit} was repaired after {:.1?}",
                    flips.repaired,
                    began.elapsed()
                ));
            }
            Ok(false) => flips.unneeded += 1,
            Err(error) => {
                flips.unrepaired = Some(error.to_string());
                break;
            }
        }
    }
    Ok(flips)
}

/// Flips bits until `cycles` of them were found and repaired. Then it restarts all nodes, and has each serve all values.
///
/// # Errors
/// If the harness itself fails, or a request does.
pub async fn bit_rot(options: DrillOptions, cluster: ClusterOptions) -> anyhow::Result<Outcome> {
    say(format_args!("bit-rot: seed {}", options.seed));
    let cluster = cluster
        .with_shards(options.shards)
        .with_env("LOCKSTEP_SNAPSHOT_ENTRIES", 200)
        .with_env("LOCKSTEP_LOG_BUDGET_MIB", 64)
        .with_env("LOCKSTEP_CACHE_CAPACITY_MIB", 1)
        .with_env("LOCKSTEP_SCRUB_MIB_PER_SECOND", 64);
    let mut cluster = Cluster::start(cluster).await?;
    let mut figures = Figures::new("bit-rot");
    figures.set("seed", options.seed);
    let ran = Box::pin(run(&mut cluster, &options, &mut figures)).await;
    let mut verdict = Verdict::default();
    if let Some(what) = ran.map_err(|error| cluster.explain(error))? {
        verdict.report(Violation::Unmet { what });
    }
    Ok(Outcome::of_cluster(cluster, figures, verdict).await)
}

/// Gives the damage that was not repaired, if any.
async fn run(
    cluster: &mut Cluster,
    options: &DrillOptions,
    figures: &mut Figures,
) -> anyhow::Result<Option<String>> {
    let mut rng = StdRng::seed_from_u64(options.seed);
    let config = ClientConfig {
        request_timeout: LIMIT,
        ..client_config(cluster.endpoints())
    };
    let client = Client::connect(config).await?;
    let settings = QueueSettings {
        max_deliveries: 1,
        ..QueueSettings::default()
    };
    client.queues().create(NAME, &settings).await?;
    client
        .namespaces()
        .create_with(NAME, &NamespaceOptions::new().spread(true))
        .await?;
    let mut values = Values {
        cache: client.cache(NAME),
        numbers: vec![0; VALUES as usize],
        seen: Seen::default(),
    };
    for first in (0..VALUES).step_by(100) {
        values
            .write(first..VALUES.min(first + 100), &mut rng)
            .await?;
    }

    let stop = CancellationToken::new();
    let (for_flips, for_values) = (StdRng::from_rng(&mut rng), StdRng::from_rng(&mut rng));
    let flipping = async {
        let _stops = stop.clone().drop_guard();
        flip(cluster, options.cycles, for_flips).await
    };
    let (flips, delivered, ()) = tokio::try_join!(
        flipping,
        messages(&client, &stop),
        values.run(for_values, &stop)
    )?;
    let partitions = client.queues().get(NAME).await?.partitions;
    let dead: u64 = partitions.iter().map(|it| it.depth.dead).sum();

    if flips.unrepaired.is_none() {
        cluster.kill_all().await?;
        cluster.spawn_all()?;
        cluster.wait_all_ready().await?;
        for at in 0..cluster.size() {
            for shard in 1..=options.shards {
                cluster.make_leader(shard, at).await?;
            }
            values.read_all().await?;
        }
    }
    judge(figures, options.cycles, &flips, &delivered, &values.seen);
    figures.judge("dead_letters", dead as f64, "count", Goal::exactly(0.0));
    Ok(flips.unrepaired)
}

fn judge(figures: &mut Figures, wanted: u32, flips: &Flips, delivered: &Seen, values: &Seen) {
    let none = Goal::exactly(0.0);
    figures.judge(
        "flips_repaired",
        flips.repaired.into(),
        "count",
        Goal::at_least(wanted.into()),
    );
    figures.note("flips_in_unneeded_bytes", flips.unneeded.into(), "count");
    figures.note("longest_until_repaired", flips.longest.as_secs_f64(), "s");
    figures.note("messages_checked", delivered.read as f64, "count");
    figures.note("values_checked", values.read as f64, "count");
    figures.judge(
        "wrong",
        (delivered.wrong + values.wrong) as f64,
        "count",
        none,
    );
    figures.judge("attempts_counted", delivered.attempts as f64, "count", none);
    figures.judge(
        "longest_wait",
        delivered
            .longest_wait
            .max(values.longest_wait)
            .as_secs_f64(),
        "s",
        Goal::seconds(10.0),
    );
}
