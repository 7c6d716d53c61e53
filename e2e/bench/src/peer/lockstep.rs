//! Lockstep as a peer: three nodes, eight shards with three replicas each, and the Rust SDK. Every
//! log entry is synced to disk.
//!
//! Invariant: the nodes run with their defaults, and each client has one lock on every shard, so
//! that its turns go round all leaders.

use anyhow::{Context, ensure};
use lockstep_client::{Client, LockGuard, Mode, Session, SessionOptions};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Leadership, Protection},
    credentials::client_config,
};
use lockstep_model::{LockName, ring::Ring};

use super::{Access, CLIENTS_PER_CONNECTION, Lock, OWN_LOCKS, Peer, PeerClient};
use crate::{
    counters::Counters,
    usage::{ProcessId, children},
};

/// The lock that all clients want.
const HOT: &str = "bench/hot";

/// A cluster for a benchmark.
pub struct Lockstep {
    cluster: Cluster,
    ring: Ring,
    clients: Vec<Client>,
    servers: Vec<ProcessId>,
}

/// Starts nodes, and waits until their leaders are placed; with their processes.
///
/// # Errors
/// If the cluster does not come up.
pub async fn start_nodes(options: ClusterOptions) -> anyhow::Result<(Cluster, Vec<ProcessId>)> {
    let before = children()?;
    let cluster = Cluster::start(options).await?;
    cluster
        .wait_settled("the leaders are placed", cluster.options().founders)
        .await?;
    let mut servers = children()?;
    servers.retain(|process| !before.contains(process));
    let founders = cluster.options().founders;
    ensure!(
        servers.len() == founders,
        "{} processes of {founders} nodes are found",
        servers.len()
    );
    Ok((cluster, servers))
}

impl Lockstep {
    /// Starts the nodes in a temporary directory and waits until every shard has a leader. It will
    /// have so many clients at most.
    ///
    /// # Errors
    /// If the cluster does not come up.
    pub async fn start(most_clients: usize) -> anyhow::Result<Self> {
        Self::protected(most_clients, Protection::Off).await
    }

    /// As [`Self::start`], with this protection.
    ///
    /// # Errors
    /// If the cluster does not come up.
    pub async fn protected(most_clients: usize, protection: Protection) -> anyhow::Result<Self> {
        let options = ClusterOptions {
            protection,
            own_group: true,
            ..ClusterOptions::new("bench").with_lock_shards(0)
        };
        Self::with_options(most_clients, options).await
    }

    pub(crate) async fn with_options(
        most_clients: usize,
        options: ClusterOptions,
    ) -> anyhow::Result<Self> {
        let (cluster, servers) = start_nodes(options).await?;
        let mut clients = Vec::new();
        for _ in 0..most_clients.div_ceil(CLIENTS_PER_CONNECTION) {
            let config = client_config(cluster.endpoints());
            clients.push(Client::connect(config).await?);
        }
        Ok(Self {
            ring: Ring::new(cluster.options().lock_shard_count()),
            cluster,
            clients,
            servers,
        })
    }

    /// Who leads what.
    pub async fn leadership(&self) -> Leadership {
        self.cluster.leadership().await
    }

    /// How many data shards each node leads, in the order of the nodes.
    pub async fn leaders_per_node(&self) -> Vec<usize> {
        let leadership = self.leadership().await;
        let nodes = 0..self.cluster.size();
        nodes.map(|node| leadership.led_by(node).len()).collect()
    }

    /// Where clients reach the node that leads the shard of a lock: `host:port`.
    ///
    /// # Errors
    /// If that shard has no leader at present, or the name is none.
    pub async fn leader_of(&self, name: &str) -> anyhow::Result<String> {
        let shard = self.ring.shard_of_lock(&LockName::new(name)?);
        let leader = self.leadership().await.leader_of(shard.0);
        let endpoint = leader.and_then(|leader| self.cluster.endpoints().into_iter().nth(leader));
        endpoint.with_context(|| format!("shard {} of lock {name} has no leader", shard.0))
    }

    /// A client with connections of its own.
    ///
    /// # Errors
    /// If no node answers.
    pub async fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::connect(client_config(self.cluster.endpoints())).await?)
    }
}

impl Peer for Lockstep {
    type Client = LockstepClient;

    fn name(&self) -> &'static str {
        match self.cluster.options().protection {
            Protection::Off => "lockstep",
            Protection::Tls => "tls",
            Protection::Encrypted => "encrypted",
        }
    }

    async fn connect(&self, number: usize) -> anyhow::Result<LockstepClient> {
        let client = self.clients.get(number / CLIENTS_PER_CONNECTION);
        let client = client.with_context(|| format!("client {number} was not announced"))?;
        let session = client.open_session(SessionOptions::default()).await?;
        let own = (0..OWN_LOCKS)
            .map(|at| format!("bench/{number}/{at}"))
            .collect();
        Ok(LockstepClient { session, own })
    }

    fn servers(&self) -> &[ProcessId] {
        &self.servers
    }

    async fn counters(&self) -> anyhow::Result<Counters> {
        let mut sum = Counters::default();
        for at in 0..self.cluster.size() {
            let answer = self.cluster.http(at, "/metrics").await?;
            sum = sum.plus(Counters::of_node(&answer.body)?);
        }
        Ok(sum)
    }

    fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        self.cluster.explain(error)
    }
}

/// A session.
pub struct LockstepClient {
    session: Session,
    own: Vec<String>,
}

impl PeerClient for LockstepClient {
    type Held = LockGuard;

    async fn lock(&mut self, lock: Lock, access: Access) -> anyhow::Result<LockGuard> {
        let name = match lock {
            Lock::Own(turn) => {
                let locks = self.own.len() as u64;
                let at = turn.checked_rem(locks).unwrap_or_default();
                self.own.get(at as usize).context("no lock of its own")?
            }
            Lock::Hot => HOT,
        };
        let mode = match access {
            Access::Shared => Mode::Shared,
            Access::Exclusive => Mode::Exclusive,
        };
        Ok(self.session.lock(name).mode(mode).acquire().await?)
    }

    async fn unlock(&mut self, held: LockGuard) -> anyhow::Result<()> {
        held.release().await?;
        Ok(())
    }

    async fn close(self) -> anyhow::Result<()> {
        Ok(self.session.close().await?)
    }
}
