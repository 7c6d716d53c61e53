//! One light client of each service, which uses the SDK as an application would and measures how long it is not served.
//!
//! A round uses every shard at once: it takes or releases a lock, writes and reads a key, or publishes a message and
//! waits for its delivery. A gap runs from the end of one round to the end of the next.
//!
//! Invariant: a gap is never measured shorter than it was, so it includes the pause between rounds.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, UNIX_EPOCH},
};

use anyhow::ensure;
use futures::future::try_join_all;
use lockstep_client::{
    Cache, Client, Consumer, LockGuard, Message, NamespaceOptions, Producer, Published,
    QueueSettings, Session, SessionOptions,
};
use lockstep_harness::{console::say, credentials::client_config};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// Between rounds, so that the probes leave the machine quiet.
const PAUSE: Duration = Duration::from_millis(40);
/// Longer gaps are printed with their time, to be looked up in the nodes' logs.
const NOTABLE: Duration = Duration::from_millis(100);
/// A round that takes longer has failed.
const ROUND_LIMIT: Duration = Duration::from_secs(60);
/// Names that are tried to find one on every shard. Of 8 shards, they miss one in fewer than one of a million runs.
const NAMES: usize = 128;

/// A service, and its longest gap or the error that ended its probe.
pub type Gap = (&'static str, anyhow::Result<Duration>);

/// The probes at work.
pub struct Probes {
    stop: CancellationToken,
    tasks: JoinSet<Gap>,
}

impl Probes {
    /// Starts them. They create a queue and a namespace of this name, and delete both in the end.
    ///
    /// # Errors
    /// If the cluster does not serve.
    pub async fn start(endpoints: &[String], name: &str) -> anyhow::Result<Self> {
        let partitions = QueueSettings::default().partitions;
        let probes =
            Probe::each(endpoints, name, partitions, SessionOptions::default().ttl).await?;
        let (stop, mut tasks) = (CancellationToken::new(), JoinSet::new());
        for (service, probe) in probes {
            let stop = stop.clone();
            tasks.spawn(async move { (service, probe.run(service, stop).await) });
        }
        Ok(Self { stop, tasks })
    }

    /// Lets each finish its round.
    ///
    /// # Errors
    /// If a probe has panicked.
    pub async fn finish(mut self) -> anyhow::Result<Vec<Gap>> {
        self.stop.cancel();
        let mut gaps = Vec::new();
        while let Some(gap) = self.tasks.join_next().await {
            gaps.push(gap?);
        }
        gaps.sort_by_key(|(service, _)| *service);
        Ok(gaps)
    }
}

/// One client of one service.
pub(crate) struct Probe {
    client: Client,
    name: String,
    /// One lock or key on each shard.
    keys: Vec<String>,
    service: Service,
}

enum Service {
    Locks(Session, Vec<LockGuard>),
    Queue(Producer, Consumer),
    Cache(Cache),
}

/// Of names in a row, one for each shard or partition that `place` finds.
async fn spread<P: Ord, F: Future<Output = anyhow::Result<P>>>(
    prefix: &str,
    place: impl Fn(String) -> F,
) -> anyhow::Result<Vec<String>> {
    let names = (0..NAMES).map(|nth| format!("{prefix}/{nth}"));
    let places = try_join_all(names.clone().map(place)).await?;
    let chosen: BTreeMap<P, String> = places.into_iter().zip(names).collect();
    Ok(chosen.into_values().collect())
}

impl Probe {
    /// One for each service, with its name. The queue has so many partitions, each on another shard, and the session has
    /// this TTL.
    pub(crate) async fn each(
        endpoints: &[String],
        name: &str,
        partitions: u32,
        ttl: Duration,
    ) -> anyhow::Result<[(&'static str, Self); 3]> {
        let connect = || Client::connect(client_config(endpoints.to_vec()));
        Ok([
            ("locks", Self::locks(connect().await?, name, ttl).await?),
            (
                "queue",
                Self::queue(connect().await?, name, partitions).await?,
            ),
            ("cache", Self::cache(connect().await?, name).await?),
        ])
    }

    async fn locks(client: Client, name: &str, ttl: Duration) -> anyhow::Result<Self> {
        let shard = async |lock: String| Ok(client.get_lock(&lock).await?.shard);
        let keys = spread(name, shard).await?;
        let options = SessionOptions {
            ttl,
            ..SessionOptions::default()
        };
        let session = client.open_session(options).await?;
        Ok(Self::new(
            client,
            name,
            keys,
            Service::Locks(session, Vec::new()),
        ))
    }

    async fn queue(client: Client, name: &str, partitions: u32) -> anyhow::Result<Self> {
        let queues = client.queues();
        let settings = QueueSettings {
            partitions,
            ..QueueSettings::default()
        };
        queues.create(name, &settings).await?;
        let producer = queues.producer(name);
        let partition = async |key: String| {
            Ok(
                match producer.publish(Message::new("").with_key(key)).await? {
                    Published::Stored { partition, .. } => Some(partition),
                    Published::Duplicate => None,
                },
            )
        };
        let keys = spread(name, partition).await?;
        queues.purge(name).await?;
        let service = Service::Queue(producer, queues.consumer(name, 16));
        Ok(Self::new(client, name, keys, service))
    }

    async fn cache(client: Client, name: &str) -> anyhow::Result<Self> {
        let options = NamespaceOptions::new().spread(true);
        client.namespaces().create_with(name, &options).await?;
        let cache = client.cache(name);
        let shard = async |key: String| Ok(cache.inspect(key).await?.shard);
        let keys = spread(name, shard).await?;
        Ok(Self::new(client, name, keys, Service::Cache(cache)))
    }

    fn new(client: Client, name: &str, keys: Vec<String>, service: Service) -> Self {
        Self {
            client,
            name: name.to_owned(),
            keys,
            service,
        }
    }

    async fn run(mut self, service: &str, stop: CancellationToken) -> anyhow::Result<Duration> {
        // The first round opens the connections.
        self.round(0).await?;
        let (mut served, mut longest) = (Instant::now(), Duration::ZERO);
        for number in (1..).take_while(|_| !stop.is_cancelled()) {
            sleep(PAUSE).await;
            timeout(ROUND_LIMIT, self.round(number)).await??;
            let gap = std::mem::replace(&mut served, Instant::now()).elapsed();
            longest = longest.max(gap);
            if gap > NOTABLE {
                let ended = UNIX_EPOCH.elapsed()?.as_secs_f64();
                say(format_args!(
                    "{service}: a gap of {gap:.0?} ended at {ended:.3}"
                ));
            }
        }
        match self.service {
            Service::Locks(session, _) => session.close().await?,
            Service::Queue(..) => self.client.queues().delete(&self.name).await?,
            Service::Cache(_) => self.client.namespaces().delete(&self.name).await?,
        }
        Ok(longest)
    }

    /// Uses every shard once.
    pub(crate) async fn round(&mut self, number: u64) -> anyhow::Result<()> {
        let (keys, text) = (self.keys.iter(), number.to_string());
        match &mut self.service {
            Service::Locks(session, held) if held.is_empty() => {
                *held = try_join_all(keys.map(|key| session.lock(key).acquire())).await?;
            }
            Service::Locks(_, held) => {
                try_join_all(held.drain(..).map(LockGuard::release)).await?;
            }
            Service::Cache(cache) => {
                try_join_all(keys.map(|key| write(cache, key, &text))).await?;
            }
            Service::Queue(producer, consumer) => {
                let mut missing: BTreeSet<&String> = keys.clone().collect();
                let messages = keys.map(|key| Message::new(text.clone()).with_key(key));
                try_join_all(messages.map(|message| producer.publish(message))).await?;
                while !missing.is_empty() {
                    let delivery = consumer.next().await?;
                    if delivery.message.data == text {
                        missing.remove(&delivery.message.key);
                    }
                    // The next message of its key waits for this, so a late acknowledgement shows in the next round.
                    tokio::spawn(delivery.ack());
                }
            }
        }
        Ok(())
    }
}

async fn write(cache: &Cache, key: &str, value: &str) -> anyhow::Result<()> {
    cache.put(key, value.to_owned()).await?;
    let read = cache.get(key).await?.map(|entry| entry.value);
    ensure!(
        read.as_deref() == Some(value.as_bytes()),
        "{key} is {read:?} after {value} was written"
    );
    Ok(())
}
