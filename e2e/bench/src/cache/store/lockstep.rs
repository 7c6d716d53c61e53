//! Lockstep as a cache: three to nine nodes, eight shards with three replicas each, and the Rust SDK.
//!
//! Invariant: the write policies are namespaces of one cluster, so nothing else differs between them.

use std::time::Duration;

use anyhow::{Context, ensure};
use lockstep_client::{Cache, Client, ClientConfig, NamespaceSettings, WritePolicy};
use lockstep_harness::cluster::{Cluster, ClusterOptions};

use super::{Store, StoreClient, VALUE, name};
use crate::{
    counters::Counters,
    usage::{ProcessId, children},
};

/// Copies of each shard, and so the fewest nodes.
pub const REPLICAS: usize = 3;
/// Bytes of a near cache: room for all keys of a scenario.
const NEAR_BYTES: usize = 64 << 20;

/// A cluster for a benchmark.
pub struct Lockstep {
    cluster: Cluster,
    /// One for each node, which talks to that node alone.
    clients: Vec<Client>,
    servers: Vec<ProcessId>,
}

/// How it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Policy {
    /// By the owner of a key, acknowledged when committed.
    Back,
    /// By the owner of a key, acknowledged at once.
    Local,
    /// By the leader of a key's shard.
    Through,
    /// As `Back`, and read through a near cache.
    Near,
}

/// The keys that are written in one way.
pub struct Namespace<'a> {
    lockstep: &'a Lockstep,
    policy: Policy,
    /// One for each node.
    caches: Vec<Cache>,
}

impl Policy {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Back, Self::Local, Self::Through, Self::Near];

    /// Its name in tables and figures.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Back => "back",
            Self::Local => "local",
            Self::Through => "through",
            Self::Near => "near",
        }
    }

    const fn settings(self) -> WritePolicy {
        match self {
            Self::Back | Self::Near => WritePolicy::Back,
            Self::Local => WritePolicy::BackLocal {
                delay: WritePolicy::DEFAULT_DELAY,
            },
            Self::Through => WritePolicy::Through,
        }
    }
}

impl Lockstep {
    /// Starts the nodes in a temporary directory, and creates the namespaces.
    ///
    /// # Errors
    /// If the cluster does not come up.
    pub async fn start(options: ClusterOptions) -> anyhow::Result<Self> {
        let options = ClusterOptions {
            own_group: true,
            ..options
        };
        let before = children()?;
        let cluster = Cluster::start(options).await?;
        cluster
            .wait_settled("the leaders are placed", cluster.size())
            .await?;
        let mut servers = children()?;
        servers.retain(|process| !before.contains(process));
        ensure!(
            servers.len() == cluster.size(),
            "{} processes of {} nodes are found",
            servers.len(),
            cluster.size()
        );
        let mut clients = Vec::new();
        for endpoint in cluster.endpoints() {
            let config = ClientConfig {
                only_endpoints: true,
                request_timeout: Duration::from_secs(30),
                ..ClientConfig::new([endpoint])
            };
            clients.push(Client::connect(config).await?);
        }
        let first = clients.first().context("no nodes")?;
        for policy in Policy::ALL {
            let settings = NamespaceSettings {
                write_policy: policy.settings(),
                ..NamespaceSettings::default()
            };
            first.namespaces().create(policy.name(), &settings).await?;
        }
        Ok(Self {
            cluster,
            clients,
            servers,
        })
    }

    /// The keys that are written in one way.
    #[must_use]
    pub fn namespace(&self, policy: Policy) -> Namespace<'_> {
        let caches = self.clients.iter().map(|client| match policy {
            Policy::Back | Policy::Local | Policy::Through => client.cache(policy.name()),
            Policy::Near => client.cache(policy.name()).with_near_cache(NEAR_BYTES),
        });
        Namespace {
            lockstep: self,
            policy,
            caches: caches.collect(),
        }
    }

    /// The nodes.
    #[must_use]
    pub const fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Adds to an error where the servers' logs are, and keeps them.
    pub fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        self.cluster.explain(error)
    }
}

impl Store for Namespace<'_> {
    type Client = Cache;

    fn name(&self) -> &'static str {
        self.policy.name()
    }

    fn guarantees(&self) -> &'static str {
        match self.policy {
            Policy::Back | Policy::Through | Policy::Near => {
                "loses nothing with 1 of 3 nodes; reads are the latest"
            }
            Policy::Local => "loses 100 ms of writes with a node; reads are the latest",
        }
    }

    fn client(&self, connection: usize) -> anyhow::Result<Cache> {
        self.caches.get(connection).cloned().context("no such node")
    }

    fn servers(&self) -> &[ProcessId] {
        &self.lockstep.servers
    }

    async fn entries(&self) -> anyhow::Result<f64> {
        let cluster = &self.lockstep.cluster;
        let mut replicated = 0.0;
        for at in 0..cluster.size() {
            let answer = cluster.http(at, "/metrics").await?;
            replicated += Counters::of_node(&answer.body)?.entries;
        }
        Ok(replicated / REPLICAS as f64)
    }
}

impl StoreClient for Cache {
    async fn get(&mut self, key: usize) -> anyhow::Result<()> {
        let found = Self::get(self, name(key)).await?;
        found.context("the key has no value")?;
        Ok(())
    }

    async fn put(&mut self, key: usize) -> anyhow::Result<()> {
        Self::put(self, name(key), &VALUE[..]).await?;
        Ok(())
    }
}
