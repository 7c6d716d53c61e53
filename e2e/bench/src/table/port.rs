//! The servers of one turn that speak Redis's protocol: Lockstep's nodes, or Redis.
//!
//! Invariant: a measurement begins only once the servers have finished what filling them has caused.

use std::{net::SocketAddr, time::Duration};

use anyhow::Context as _;
use lockstep_harness::cluster::{Cluster, Protection};
use tokio::time::sleep;

use super::{options::Turn, samples::Samples};
use crate::{
    peer::lockstep::start_nodes,
    program::tolerate,
    resp::{
        self, Connection, Request,
        servers::{Durability, RedisServers, program, version},
    },
    usage::{ProcessId, Usage},
};

/// Servers are quiet when together they use less than this share of a core during [`QUIET_SPAN`].
const QUIET_CORES: f64 = 0.4;
const QUIET_SPAN: Duration = Duration::from_millis(250);
/// After so many spans the measurement begins anyway: work that never ends is part of what a server costs.
const QUIET_ATTEMPTS: usize = 120;

pub(super) struct Port {
    /// The system's name in figures.
    pub(super) name: &'static str,
    /// Clients spread over these: all nodes, or Redis's primary.
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) processes: Vec<ProcessId>,
    /// Whether a write needs a `WAITAOF` to be as safe as Lockstep's.
    pub(super) has_replicas: bool,
    redis: Option<RedisServers>,
    /// In Redis's turn its nodes are not started. It then provides the certificates, for the servers and for our clients.
    cluster: Cluster,
}

impl Port {
    /// None if Redis does not start, which is reported.
    pub(super) async fn start(
        turn: &Turn<Durability>,
        samples: &mut Samples,
    ) -> anyhow::Result<Option<Self>> {
        let options = turn.cluster.clone().with_front_ends();
        if let Some(durability) = turn.peer {
            let cluster = Box::pin(Cluster::prepare(options)).await?;
            let started = Box::pin(Self::start_redis(cluster, durability, samples)).await;
            return Ok(tolerate("Redis", started));
        }
        let (cluster, processes) = Box::pin(start_nodes(options)).await?;
        let mut addresses = Vec::new();
        for at in 0..cluster.size() {
            addresses.push(cluster.addresses(at)?.redis);
        }
        let port = Self {
            name: "lockstep",
            addresses,
            processes,
            has_replicas: false,
            redis: None,
            cluster,
        };
        // The first write creates the database.
        port.call_each("SET ready 1").await?;
        Ok(Some(port))
    }

    async fn start_redis(
        cluster: Cluster,
        durability: Durability,
        samples: &mut Samples,
    ) -> anyhow::Result<Self> {
        let program = program().context("name its server in LOCKSTEP_REDIS")?;
        samples.versions.insert("redis", version(&program).await?);
        let has_tls = cluster.options().protection != Protection::Off;
        let certificates = has_tls.then(|| cluster.dir().join("pki/nodes"));
        let redis = RedisServers::start(&program, durability, certificates.as_deref()).await?;
        Ok(Self {
            name: durability.name(),
            addresses: vec![redis.primary],
            processes: redis.processes.clone(),
            has_replicas: durability == Durability::Replicated,
            redis: Some(redis),
            cluster,
        })
    }

    /// Where the client of this number connects.
    pub(super) fn address(&self, client: usize) -> anyhow::Result<SocketAddr> {
        let address = self.addresses.iter().cycle().nth(client);
        address.copied().context("there is no server")
    }

    /// Sends a request to every address, and returns the last answer.
    pub(super) async fn call_each(&self, request: &str) -> anyhow::Result<String> {
        let mut answer = String::new();
        for address in &self.addresses {
            answer = Connection::open(*address).await?.call(request).await?;
        }
        Ok(answer)
    }

    /// Replaces the database's keys with so many that `request` writes.
    pub(super) async fn refill(&self, request: &Request, keys: u32) -> anyhow::Result<()> {
        let address = self.address(0)?;
        Connection::open(address).await?.call("FLUSHDB").await?;
        resp::fill(address, request, 0..keys).await
    }

    /// Waits until replicas have caught up, and snapshots and rewritten logs are written.
    pub(super) async fn settle(&self) -> anyhow::Result<()> {
        if let Some(redis) = &self.redis {
            redis.settle().await?;
        }
        until_quiet(&self.processes).await
    }

    /// Adds to an error where the servers' logs are, and keeps them.
    pub(super) fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        match &mut self.redis {
            Some(redis) => redis.explain(error),
            None => self.cluster.explain(error),
        }
    }
}

/// Waits until servers have finished their background work.
pub(super) async fn until_quiet(servers: &[ProcessId]) -> anyhow::Result<()> {
    for _ in 0..QUIET_ATTEMPTS {
        let before = Usage::now(servers)?;
        sleep(QUIET_SPAN).await;
        let used = Usage::now(servers)?.since(before).servers;
        if used < QUIET_CORES * QUIET_SPAN.as_secs_f64() {
            break;
        }
    }
    Ok(())
}
