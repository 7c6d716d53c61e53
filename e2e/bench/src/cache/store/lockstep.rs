//! Lockstep as a cache: three to nine nodes, eight shards with three replicas each, and the Rust SDK.
//!
//! Invariant: the write policies are namespaces of one cluster, so nothing else differs between them.

use std::time::Duration;

use anyhow::{Context, ensure};
use lockstep_client::{Cache, Client, ClientConfig, NamespaceSettings, WritePolicy};
use lockstep_harness::cluster::{Cluster, ClusterOptions};

use super::{Counts, Store, StoreClient, VALUE, name};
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
    /// As many with the SDK's defaults, which choose their nodes.
    free_clients: Vec<Client>,
    servers: Vec<ProcessId>,
}

/// How it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Policy {
    /// As `Back`, with the defaults of the namespace and the SDK. From `Back` on, keys are spread, and clients tied to one node each.
    Lockstep,
    /// The same, in a namespace that asks for one shard, as a Redis has one log.
    OneShard,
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
    pub const ALL: [Self; 6] = [
        Self::Lockstep,
        Self::OneShard,
        Self::Back,
        Self::Local,
        Self::Through,
        Self::Near,
    ];

    /// Its name in tables and figures.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Lockstep => "lockstep",
            Self::OneShard => "one_shard",
            Self::Back => "back",
            Self::Local => "local",
            Self::Through => "through",
            Self::Near => "near",
        }
    }

    const fn settings(self) -> WritePolicy {
        match self {
            Self::Lockstep | Self::OneShard | Self::Back | Self::Near => WritePolicy::Back,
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
        let (mut clients, mut free_clients) = (Vec::new(), Vec::new());
        for endpoint in cluster.endpoints() {
            let config = ClientConfig {
                request_timeout: Duration::from_secs(30),
                ..ClientConfig::new([endpoint])
            };
            free_clients.push(Client::connect(config.clone()).await?);
            let config = ClientConfig {
                only_endpoints: true,
                ..config
            };
            clients.push(Client::connect(config).await?);
        }
        let first = clients.first().context("no nodes")?;
        for policy in Policy::ALL {
            let settings = NamespaceSettings {
                write_policy: policy.settings(),
                ..NamespaceSettings::default()
            };
            let options = lockstep_client::NamespaceOptions::from(&settings)
                .one_shard(policy == Policy::OneShard)
                .spread(!matches!(policy, Policy::Lockstep | Policy::OneShard));
            first
                .namespaces()
                .create_with(policy.name(), &options)
                .await?;
        }
        Ok(Self {
            cluster,
            clients,
            free_clients,
            servers,
        })
    }

    /// The keys that are written in one way.
    #[must_use]
    pub fn namespace(&self, policy: Policy) -> Namespace<'_> {
        let clients = match policy {
            Policy::Lockstep | Policy::OneShard => &self.free_clients,
            Policy::Back | Policy::Local | Policy::Through | Policy::Near => &self.clients,
        };
        let caches = clients.iter().map(|client| match policy {
            Policy::Lockstep
            | Policy::OneShard
            | Policy::Back
            | Policy::Local
            | Policy::Through => client.cache(policy.name()),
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
            Policy::Lockstep | Policy::OneShard | Policy::Back | Policy::Through | Policy::Near => {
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

    async fn counts(&self) -> anyhow::Result<Counts> {
        let cluster = &self.lockstep.cluster;
        let mut counts = Counts::default();
        for at in 0..cluster.size() {
            let answer = cluster.http(at, "/metrics").await?;
            let counters = Counters::of_node(&answer.body)?;
            counts.entries += counters.entries / REPLICAS as f64;
            counts.syncs += counters.syncs;
            counts.messages += Counters::cache_messages(&answer.body)?;
        }
        Ok(counts)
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
