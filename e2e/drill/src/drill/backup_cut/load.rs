//! The load of `backup-cut`: sources that write in a fixed order, and a pipeline that passes their jobs on.
//!
//! Invariant: each step begins only once the one before it is confirmed, and a worker acknowledges a job only once the
//! next stage has it. So a consistent cut has a prefix of each source's steps, and has every job somewhere.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use lockstep_client::{
    Client, NamespaceOptions, Producer, QueueSettings, Subscription, WritePolicy,
};
use lockstep_harness::{
    cluster::{Cluster, Protection},
    credentials::client_config,
    figure::Figures,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use redis::{AsyncConnectionConfig, aio::MultiplexedConnection};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

/// Jobs pass through these. A backup of live shards would read them last to first, and so lose some.
pub(super) const STAGES: [&str; 3] = ["step-1", "step-2", "step-3"];
/// The last stage rejects some jobs into this queue, from which they are redriven.
pub(super) const DEAD_LETTERS: &str = "failed";
/// The last stage publishes to this topic.
const TOPIC: &str = "results";
/// Its subscriptions, which nobody consumes.
pub(super) const RESULTS: [&str; 2] = ["audit", "billing"];
/// A namespace with the write policy `back`.
pub(super) const PROGRESS: &str = "progress";
/// The namespace of Redis database 0.
pub(super) const REDIS: &str = "redis-0";
/// Keys that a source writes in turn, so that its writes go to several shards.
pub(super) const SLOTS: u64 = 8;
/// Before every so many jobs a source creates a topic, to tie the meta shard in.
pub(super) const TOPIC_EVERY: u64 = 10;

const WORKERS: usize = 4;
const REJECTED_SHARE: f64 = 0.2;
const REDRIVE_INTERVAL: Duration = Duration::from_millis(100);
/// Jobs of each source between two backups, at least.
const JOBS_BETWEEN: u64 = 5;
const PROGRESS_LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

pub(super) fn slot_key(source: usize, job: u64) -> String {
    format!("{source}/{}", job % SLOTS)
}

/// Where a reader copies the first of a source's slots to.
pub(super) fn copy_key(source: usize) -> String {
    format!("{source}/copy")
}

pub(super) fn topic_name(source: usize, job: u64) -> String {
    format!("before-{source}-{job}")
}

#[derive(Default)]
struct Counts {
    /// For each source, the last job of which all steps are confirmed.
    confirmed: Vec<AtomicU64>,
    rejected: AtomicU64,
    redriven: AtomicU64,
    finished: AtomicU64,
    longest_publish_ms: AtomicU64,
}

/// The running load. None of its tasks ends unless it fails.
pub(super) struct Load {
    tasks: JoinSet<anyhow::Result<()>>,
    counts: Arc<Counts>,
}

impl Load {
    pub(super) async fn start(
        cluster: &Cluster,
        sources: usize,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let client = Client::connect(client_config(cluster.endpoints())).await?;
        define(&client).await?;
        let counts = Arc::new(Counts {
            confirmed: (0..sources).map(|_| AtomicU64::new(0)).collect(),
            ..Counts::default()
        });
        let mut tasks = JoinSet::new();
        for source in 0..sources {
            let redis = connect_redis(cluster, &client, source).await?;
            tasks.spawn(feed(client.clone(), redis, source, Arc::clone(&counts)));
            tasks.spawn(copy(client.clone(), source));
        }
        let mut rng = StdRng::seed_from_u64(seed);
        for (stage, queue) in STAGES.into_iter().enumerate() {
            for _ in 0..WORKERS {
                let next = STAGES.get(stage + 1).copied();
                let rng = StdRng::from_rng(&mut rng);
                tasks.spawn(work(client.clone(), queue, next, rng, Arc::clone(&counts)));
            }
        }
        tasks.spawn(redrive(client, Arc::clone(&counts)));
        Ok(Self { tasks, counts })
    }

    fn confirmed(&self) -> Vec<u64> {
        let confirmed = self.counts.confirmed.iter();
        confirmed.map(|job| job.load(Ordering::SeqCst)).collect()
    }

    async fn wait(&mut self, what: &str, is_so: impl Fn(&Self) -> bool) -> anyhow::Result<()> {
        let since = Instant::now();
        while !is_so(self) {
            if let Some(ended) = self.tasks.try_join_next() {
                ended?.context("the load failed")?;
                bail!("a task of the load ended");
            }
            ensure!(
                since.elapsed() < PROGRESS_LIMIT,
                "waited in vain until {what}"
            );
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Waits until every source has gone on, and returns the last confirmed job of each.
    pub(super) async fn progress(&mut self) -> anyhow::Result<Vec<u64>> {
        let before = self.confirmed();
        self.wait("all sources go on", |load| {
            let mut all = load.confirmed().into_iter().zip(&before);
            all.all(|(now, before)| now >= before + JOBS_BETWEEN)
        })
        .await?;
        Ok(self.confirmed())
    }

    /// Stops the load, once it has taken each of its paths.
    pub(super) async fn finish(mut self, figures: &mut Figures) -> anyhow::Result<()> {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        self.wait("jobs are redriven and finished", |load| {
            count(&load.counts.redriven) > 0 && count(&load.counts.finished) > 0
        })
        .await?;
        self.tasks.shutdown().await;
        let (jobs, counts) = (self.confirmed().iter().sum::<u64>(), &self.counts);
        figures.note("jobs", jobs as f64, "count");
        figures.note("finished", count(&counts.finished) as f64, "count");
        figures.note("dead_letters", count(&counts.rejected) as f64, "count");
        figures.note("redriven", count(&counts.redriven) as f64, "count");
        let longest = count(&counts.longest_publish_ms) as f64 / 1_000.0;
        figures.note("longest_publish", longest, "s");
        Ok(())
    }
}

async fn define(client: &Client) -> anyhow::Result<()> {
    let (queues, topics) = (client.queues(), client.topics());
    let plain = QueueSettings::default();
    queues.create(DEAD_LETTERS, &plain).await?;
    let settings = QueueSettings {
        dead_letter_queue: Some(DEAD_LETTERS.to_owned()),
        ..QueueSettings::default()
    };
    for queue in STAGES {
        queues.create(queue, &settings).await?;
    }
    topics.create(TOPIC).await?;
    for queue in RESULTS {
        queues.create(queue, &plain).await?;
        topics.subscribe(TOPIC, Subscription::new(queue)).await?;
    }
    let options = NamespaceOptions::new()
        .write_policy(WritePolicy::Back)
        .spread(true);
    client.namespaces().create_with(PROGRESS, &options).await?;
    Ok(())
}

/// None for a protected cluster: this Redis client speaks no TLS, so the SDK writes to the database's namespace.
async fn connect_redis(
    cluster: &Cluster,
    client: &Client,
    source: usize,
) -> anyhow::Result<Option<MultiplexedConnection>> {
    if cluster.options().protection != Protection::Off {
        if source == 0 {
            let options = NamespaceOptions::new().spread(true);
            client.namespaces().create_with(REDIS, &options).await?;
        }
        return Ok(None);
    }
    let address = cluster.addresses(source % cluster.size())?.redis;
    let redis = redis::Client::open(format!("redis://{address}"))?;
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let mut connection = redis
        .get_multiplexed_async_connection_with_config(&config)
        .await?;
    // The first write creates the namespace.
    redis::cmd("DEL")
        .arg("any")
        .exec_async(&mut connection)
        .await?;
    Ok(Some(connection))
}

/// For each job in turn: maybe a topic, the message, a cached value, and a Redis key.
async fn feed(
    client: Client,
    mut redis: Option<MultiplexedConnection>,
    source: usize,
    counts: Arc<Counts>,
) -> anyhow::Result<()> {
    let [first_stage, ..] = STAGES;
    let (producer, cache) = (
        client.queues().producer(first_stage),
        client.cache(PROGRESS),
    );
    let confirmed = counts.confirmed.get(source).context("no such source")?;
    for job in 1_u64.. {
        if job.is_multiple_of(TOPIC_EVERY) {
            client.topics().create(&topic_name(source, job)).await?;
        }
        let began = Instant::now();
        producer.publish(format!("{source} {job}")).await?;
        let took = u64::try_from(began.elapsed().as_millis())?;
        counts.longest_publish_ms.fetch_max(took, Ordering::Relaxed);
        cache.put(slot_key(source, job), job.to_string()).await?;
        if let Some(redis) = &mut redis {
            redis::cmd("SET")
                .arg(source)
                .arg(job)
                .exec_async(redis)
                .await?;
        } else {
            client
                .cache(REDIS)
                .put(source.to_string(), job.to_string())
                .await?;
        }
        confirmed.store(job, Ordering::SeqCst);
    }
    Ok(())
}

/// Acts on what it has only read.
async fn copy(client: Client, source: usize) -> anyhow::Result<()> {
    let (cache, mut last) = (client.cache(PROGRESS), None);
    loop {
        let found = cache.get(slot_key(source, 0)).await?.map(|it| it.value);
        if let Some(value) = found.filter(|value| last.as_ref() != Some(value)) {
            cache.put(copy_key(source), value.clone()).await?;
            last = Some(value);
        }
        sleep(POLL).await;
    }
}

/// Passes jobs on to the next stage, or to the topic if there is none.
async fn work(
    client: Client,
    queue: &'static str,
    next: Option<&'static str>,
    mut rng: StdRng,
    counts: Arc<Counts>,
) -> anyhow::Result<()> {
    let producer: Producer = match next {
        Some(next) => client.queues().producer(next),
        None => client.topics().producer(TOPIC),
    };
    let mut consumer = client.queues().consumer(queue, 4);
    loop {
        let delivery = consumer.next().await?;
        // A job whose settlement is lost comes again, which the check allows.
        if next.is_none() && rng.random_bool(REJECTED_SHARE) {
            let _ = delivery.reject().await;
            counts.rejected.fetch_add(1, Ordering::Relaxed);
        } else {
            producer.publish(delivery.message.data.clone()).await?;
            let _ = delivery.ack().await;
            counts
                .finished
                .fetch_add(next.is_none().into(), Ordering::Relaxed);
        }
    }
}

async fn redrive(client: Client, counts: Arc<Counts>) -> anyhow::Result<()> {
    loop {
        let redriven = client.queues().redrive(DEAD_LETTERS).await?;
        counts.redriven.fetch_add(redriven, Ordering::Relaxed);
        sleep(REDRIVE_INTERVAL).await;
    }
}
