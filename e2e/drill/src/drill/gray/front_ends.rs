//! SQS and Redis clients that know one address, and each use one shard.
//!
//! Invariant: they keep their connection after an error reply, as real clients do. They reconnect only if it is closed,
//! or after a timeout that is beyond the drill's limit. So a node that cannot serve has to shed them itself.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use anyhow::{Context as _, ensure};
use lockstep_client::{Client, NamespaceSettings, QueueSettings};
use lockstep_harness::{
    cluster::Cluster,
    credentials::client_config,
    sqs::{Entry, Message, Sqs},
};
use redis::{AsyncConnectionConfig, aio::MultiplexedConnection, cmd};
use serde_json::{Value, json};
use tokio::time::timeout;

/// Of a call. The AWS SDKs wait for a minute, and most Redis clients for ever.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Short, because a message whose response was lost stays hidden for so long.
const VISIBILITY: Duration = Duration::from_secs(3);
/// The Redis port has so many. Database 0 is left to the load.
const DATABASES: u32 = 64;
/// Queues that are tried for each shard, to find one on each.
const TRIES_PER_SHARD: u32 = 32;

/// A client of a queue with one partition. The queue is its own, or others would take its messages.
pub(super) struct SqsProbe {
    address: SocketAddr,
    sqs: Sqs,
    queue: String,
}

/// A client of one database.
pub(super) struct RedisProbe {
    client: redis::Client,
    connection: Option<MultiplexedConnection>,
    key: String,
}

/// For each data shard, one of the candidates that `create` finds to be there.
async fn one_per_shard(
    shards: u32,
    candidates: impl Iterator<Item = u32>,
    create: impl AsyncFn(u32) -> anyhow::Result<u32>,
) -> anyhow::Result<BTreeMap<u32, u32>> {
    let mut found = BTreeMap::new();
    for candidate in candidates {
        found.entry(create(candidate).await?).or_insert(candidate);
        if found.len() == shards as usize {
            return Ok(found);
        }
    }
    anyhow::bail!("only shards {:?} are used: try fewer", found.keys())
}

impl SqsProbe {
    pub(super) fn new(address: SocketAddr, queue: String) -> Self {
        Self {
            address,
            sqs: Sqs::new(address),
            queue,
        }
    }

    /// So many for each shard.
    pub(super) async fn spread(
        cluster: &Cluster,
        address: SocketAddr,
        count: usize,
    ) -> anyhow::Result<Vec<(u32, Self)>> {
        let queues = Client::connect(client_config(cluster.endpoints())).await?;
        let queues = queues.queues();
        let settings = QueueSettings {
            partitions: 1,
            visibility: VISIBILITY,
            ..QueueSettings::default()
        };
        let (shards, mut probes) = (cluster.options().shards, Vec::new());
        for nth in 0..count {
            let name = |number| format!("sqs-{nth}-{number}");
            let create = async |number: u32| {
                queues.create(&name(number), &settings).await?;
                Self::new(address, name(number)).warm_up().await?;
                let partitions = queues.get(&name(number)).await?.partitions;
                Ok(partitions.first().context("no partition")?.shard.0)
            };
            let found = one_per_shard(shards, 0..shards * TRIES_PER_SHARD, create).await?;
            let probe = |(shard, number)| (shard, Self::new(address, name(number)));
            probes.extend(found.into_iter().map(probe));
        }
        probes.sort_by_key(|(shard, _)| *shard);
        Ok(probes)
    }

    pub(super) async fn reconnect(&mut self) -> anyhow::Result<()> {
        self.sqs = Sqs::new(self.address);
        let request = json!({"QueueName": self.queue});
        timeout(TIMEOUT, self.sqs.call::<Value>("GetQueueUrl", &request)).await??;
        Ok(())
    }

    /// Sends a message, receives one and deletes that.
    pub(super) async fn round(&mut self) -> anyhow::Result<()> {
        self.send().await?;
        ensure!(self.take(1).await? > 0, "no message came");
        Ok(())
    }

    /// A round before the drill. On a busy machine, a queue's first poll can end before its consumer has attached.
    async fn warm_up(&mut self) -> anyhow::Result<()> {
        self.send().await?;
        let began = std::time::Instant::now();
        while self.take(1).await? == 0 {
            ensure!(began.elapsed() < TIMEOUT, "no message came");
        }
        Ok(())
    }

    async fn send(&mut self) -> anyhow::Result<()> {
        let request = json!({"QueueUrl": self.queue, "MessageBody": "probe"});
        timeout(TIMEOUT, self.sqs.call::<Value>("SendMessage", &request)).await??;
        Ok(())
    }

    /// Receives and deletes at most so many messages, and returns their number.
    pub(super) async fn take(&mut self, most: u32) -> anyhow::Result<usize> {
        let messages = timeout(TIMEOUT, self.sqs.receive(&self.queue, most, 1)).await??;
        let entry = |(id, message): (usize, Message)| Entry {
            id: id.to_string(),
            receipt_handle: Some(message.receipt_handle),
            ..Entry::default()
        };
        let entries: Vec<Entry> = messages.into_iter().enumerate().map(entry).collect();
        if !entries.is_empty() {
            let delete = self.sqs.batch("DeleteMessageBatch", &self.queue, &entries);
            let deleted = timeout(TIMEOUT, delete).await??;
            ensure!(deleted.len() == entries.len(), "a delete failed");
        }
        Ok(entries.len())
    }
}

impl RedisProbe {
    /// So many for each shard.
    pub(super) async fn spread(
        cluster: &Cluster,
        address: SocketAddr,
        count: usize,
    ) -> anyhow::Result<Vec<(u32, Self)>> {
        let sdk = Client::connect(client_config(cluster.endpoints())).await?;
        let create = async |database: u32| {
            let (name, settings) = (format!("redis-{database}"), NamespaceSettings::default());
            let namespaces = sdk.namespaces().with_one_shard();
            namespaces.create(&name, &settings).await?;
            Ok(sdk.cache(name).inspect("key").await?.shard.0)
        };
        let (shards, mut probes) = (cluster.options().shards, Vec::new());
        for (shard, database) in one_per_shard(shards, 1..DATABASES, create).await? {
            for nth in 0..count {
                let probe = Self {
                    client: redis::Client::open(format!("redis://{address}/{database}"))?,
                    connection: None,
                    key: format!("probe/{nth}"),
                };
                probes.push((shard, probe));
            }
        }
        Ok(probes)
    }

    pub(super) async fn reconnect(&mut self) -> anyhow::Result<()> {
        self.connection = Some(self.connect().await?);
        Ok(())
    }

    async fn connect(&self) -> anyhow::Result<MultiplexedConnection> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(TIMEOUT))
            .set_response_timeout(Some(TIMEOUT));
        let connecting = self
            .client
            .get_multiplexed_async_connection_with_config(&config);
        Ok(Box::pin(connecting).await?)
    }

    /// Writes its key, and reads it.
    pub(super) async fn round(&mut self, number: u64) -> anyhow::Result<()> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let (mut set, mut get) = (cmd("SET"), cmd("GET"));
        let exchange = async {
            let set = set.arg(&self.key).arg(number);
            set.query_async::<()>(&mut connection).await?;
            let get = get.arg(&self.key);
            get.query_async::<Option<u64>>(&mut connection).await
        };
        let read = exchange.await;
        let is_broken = |error: &redis::RedisError| {
            error.is_io_error() || error.is_connection_dropped() || error.is_timeout()
        };
        if !read.as_ref().is_err_and(is_broken) {
            self.connection = Some(connection);
        }
        let read = read?;
        ensure!(read == Some(number), "read {read:?} after writing {number}");
        Ok(())
    }
}
