//! Lockstep's Redis port: its [`throughput`] beside Redis, and the [`cost`] of transactions and large collections.
//!
//! Invariant: a ratio is of two figures that one load generator measured in one run.

pub mod cost;
pub(crate) mod load;
pub mod throughput;

use anyhow::Context as _;
use lockstep_client::{Client, ClientConfig};
use lockstep_harness::cluster::{Cluster, ClusterOptions};

use self::load::Target;
use crate::{
    peer::lockstep::start_nodes,
    resp::{
        Connection,
        servers::{Durability, RedisServers, program, version},
    },
    usage::ProcessId,
};

/// Three nodes.
pub struct Lockstep {
    cluster: Cluster,
    client: Client,
    pub(crate) processes: Vec<ProcessId>,
}

impl Lockstep {
    /// Starts them, and lets the port create database 0.
    ///
    /// # Errors
    /// If they do not serve.
    pub async fn start() -> anyhow::Result<Self> {
        Box::pin(Self::with_options(ClusterOptions::new("bench-redis"))).await
    }

    pub(crate) async fn with_options(options: ClusterOptions) -> anyhow::Result<Self> {
        let (cluster, processes) = start_nodes(options.with_front_ends()).await?;
        let client = Client::connect(ClientConfig::new(cluster.endpoints())).await?;
        let nodes = Self {
            cluster,
            client,
            processes,
        };
        Connection::open(nodes.target("any", 0)?.address)
            .await?
            .call("SET key 1")
            .await?;
        Ok(nodes)
    }

    /// The node that leads the database's shard, and another one.
    pub(crate) async fn targets(&self) -> anyhow::Result<[Target; 2]> {
        let home = self.client.cache("redis-0").inspect("key").await?.home;
        let number = home
            .strip_prefix("node-")
            .and_then(|it| it.parse::<usize>().ok());
        let at = number
            .and_then(|it| it.checked_sub(1))
            .context("the database has no home")?;
        Ok([
            self.target("home", at)?,
            self.target("other", (at + 1) % self.cluster.size())?,
        ])
    }

    fn target(&self, name: &'static str, at: usize) -> anyhow::Result<Target> {
        Ok(Target {
            name,
            address: self.cluster.addresses(at)?.redis,
            is_redis: false,
        })
    }
}

/// A single Redis, and one with two replicas.
pub struct Peers {
    /// Such as `8.2.1`.
    pub version: String,
    pub(crate) single: RedisServers,
    pub(crate) replicated: RedisServers,
}

impl Peers {
    /// Starts them.
    ///
    /// # Errors
    /// If there is no Redis, or it is too old.
    pub async fn start() -> anyhow::Result<Self> {
        let program = program().context("there is no Redis: name its server in LOCKSTEP_REDIS")?;
        Ok(Self {
            version: version(&program).await?,
            single: RedisServers::start(&program, Durability::Synced, None).await?,
            replicated: RedisServers::start(&program, Durability::Replicated, None).await?,
        })
    }
}
