//! Lockstep's Redis port: its [`throughput`] beside Redis, and the [`cost`] of transactions and large collections.
//!
//! Invariant: a ratio is of two figures that one load generator measured in one run.

pub mod cost;
pub(crate) mod load;
pub mod throughput;

use std::time::Duration;

use anyhow::{Context as _, ensure};
use lockstep_client::{Client, ClientConfig};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    poll::until,
    redis::RedisServer,
};

use self::load::{Connection, PASSWORD, Target};
use crate::usage::{ProcessId, children};

/// How long a replica may take to catch up.
const SYNC_LIMIT: Duration = Duration::from_secs(60);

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
        let before = children()?;
        let cluster = Cluster::start(ClusterOptions::new("bench-redis").with_front_ends()).await?;
        cluster
            .wait_settled("the leaders are placed", cluster.size())
            .await?;
        let mut processes = children()?;
        processes.retain(|process| !before.contains(process));
        ensure!(
            processes.len() == cluster.size(),
            "the nodes' processes are unknown"
        );
        let client = Client::connect(ClientConfig::new(cluster.endpoints())).await?;
        let nodes = Self {
            cluster,
            client,
            processes,
        };
        Connection::open(nodes.target("any", 0)?)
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
    pub(crate) single: RedisServer,
    pub(crate) primary: RedisServer,
    /// Of all four. Those without load use next to no CPU time.
    pub(crate) processes: Vec<ProcessId>,
    _replicas: [RedisServer; 2],
}

impl Peers {
    /// Starts them.
    ///
    /// # Errors
    /// If there is no Redis, or it is too old.
    pub async fn start() -> anyhow::Result<Self> {
        let before = children()?;
        let (single, primary) = (synced_redis().await?, synced_redis().await?);
        ensure!(
            primary.confirms_writes().await?,
            "this Redis has no WAITAOF: name 7.2 or later in LOCKSTEP_REDIS"
        );
        let version = single
            .ask(&["EVAL", "return redis.REDIS_VERSION", "0"])
            .await?;
        let replicas = [replica_of(&primary).await?, replica_of(&primary).await?];
        let mut processes = children()?;
        processes.retain(|process| !before.contains(process));
        Ok(Self {
            version: version.unwrap_or_default(),
            _replicas: replicas,
            processes,
            single,
            primary,
        })
    }
}

/// Starts a Redis that syncs every write before it answers.
///
/// # Errors
/// If there is none, or it does not answer.
async fn synced_redis() -> anyhow::Result<RedisServer> {
    let server = RedisServer::start(PASSWORD).await?;
    let server = server.context("there is no Redis: name its server in LOCKSTEP_REDIS")?;
    for (name, value) in [
        ("appendfsync", "always"),
        ("masterauth", PASSWORD),
        ("repl-diskless-sync-delay", "0"),
    ] {
        server.ask(&["CONFIG", "SET", name, value]).await?;
    }
    Ok(server)
}

/// Starts another one as a replica.
///
/// # Errors
/// If it does not catch up.
async fn replica_of(primary: &RedisServer) -> anyhow::Result<RedisServer> {
    let replica = synced_redis().await?;
    let address = primary.address();
    let (host, port) = (address.ip().to_string(), address.port().to_string());
    replica.ask(&["REPLICAOF", &host, &port]).await?;
    let caught_up = until("the replica has caught up", SYNC_LIMIT, || async {
        let info = replica.ask(&["INFO"]).await.map_err(|it| it.to_string())?;
        let info = info.unwrap_or_default();
        let wanted = ["master_link_status:up", "aof_rewrite_in_progress:0"];
        match wanted.iter().find(|line| !info.contains(**line)) {
            Some(missing) => Err(format!("it does not say {missing}")),
            None => Ok(()),
        }
    });
    caught_up.await?;
    Ok(replica)
}
