//! Clients of a cache, and what is judged of them.
//!
//! They read and write a few hot keys through all nodes. What each key's clients saw is judged to be
//! [linearizable](crate::linear), and what was added and acknowledged is counted once more in the end.

mod client;
pub mod collections;
pub mod key;
mod ledger;
mod loss;
mod near;
pub mod redis;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::Context as _;
use lockstep_harness::poll::until;
use lockstep_proto::cache::v1::{self as pb, cache_service_client::CacheServiceClient};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{task::JoinSet, time::timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::channel;

pub use ledger::{Ledger, Summary};

/// Hot keys at a time: so few that every client meets others.
pub const HOT: usize = 4;
/// How long a question to a node may take.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// How long the cluster may take to answer for every key again.
const SERVE_LIMIT: Duration = Duration::from_secs(60);

type Client = CacheServiceClient<Channel>;

/// Ways to a cluster's nodes, in their order, and the namespace that is used there.
#[derive(Clone)]
struct Nodes {
    channels: Arc<Vec<Channel>>,
    namespace: String,
}

impl Nodes {
    fn new(endpoints: &[String], namespace: &str) -> anyhow::Result<Self> {
        let channels = endpoints.iter().map(|endpoint| channel::open(endpoint));
        Ok(Self {
            channels: Arc::new(channels.collect::<anyhow::Result<_>>()?),
            namespace: namespace.to_owned(),
        })
    }

    fn get(&self, at: usize) -> anyhow::Result<Client> {
        let channel = self.channels.get(at).context("there is no such node")?;
        Ok(Client::new(channel.clone()))
    }

    fn len(&self) -> usize {
        self.channels.len()
    }
}

/// Who has a key: numbers of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Whereabouts {
    /// Which of the hot keys.
    pub key: usize,
    /// Who leads its shard.
    pub home: usize,
    /// Who may write it, if anybody may.
    pub owner: Option<usize>,
}

/// A load on a cache.
pub struct CacheLoad {
    ledger: Arc<Ledger>,
    nodes: Nodes,
    near: near::NearCaches,
    stop: CancellationToken,
    clients: JoinSet<anyhow::Result<()>>,
}

impl CacheLoad {
    /// Makes the namespace and the clients. A namespace that exists must be empty.
    ///
    /// # Errors
    /// If the namespace cannot be made.
    pub async fn start(
        endpoints: &[String],
        namespace: &str,
        clients: usize,
        policy: pb::WritePolicy,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let nodes = Nodes::new(endpoints, namespace)?;
        let mut rng = StdRng::seed_from_u64(seed);
        let request = pb::CreateNamespaceRequest {
            name: namespace.to_owned(),
            settings: Some(pb::NamespaceSettings {
                write_policy: policy.into(),
                one_shard: namespace == redis::NAMESPACE,
                spread: namespace != redis::NAMESPACE,
                ..pb::NamespaceSettings::default()
            }),
            manager: String::new(),
        };
        let wanted = pb::GetNamespaceRequest {
            name: namespace.to_owned(),
        };
        if nodes.get(0)?.get_namespace(wanted).await.is_err() {
            nodes.get(0)?.create_namespace(request).await?;
        }
        let mut load = Self {
            ledger: Arc::new(Ledger::new()),
            near: near::NearCaches::connect(endpoints, namespace).await,
            nodes,
            stop: CancellationToken::new(),
            clients: JoinSet::new(),
        };
        for nth in 0..clients.max(1) {
            let mut client = client::User::new(&load.nodes, &load.ledger, rng.random());
            if nth % 2 == 1 {
                client.near = load.near.clone();
            }
            load.clients.spawn(client.run(load.stop.clone()));
        }
        Ok(load)
    }

    /// Adds clients of these Redis ports, on the same keys. The namespace must be [`redis::NAMESPACE`].
    pub fn add_redis_clients(&mut self, nodes: &[SocketAddr], clients: usize, rng: &mut StdRng) {
        for _ in 0..clients {
            let client = redis::User::new(nodes, &self.ledger, rng.random());
            self.clients.spawn(client.run(self.stop.clone()));
        }
    }

    /// What has happened so far.
    #[must_use]
    pub fn ledger(&self) -> &Arc<Ledger> {
        &self.ledger
    }

    /// Reads that near caches have answered so far: every second client reads through one.
    #[must_use]
    pub fn near_hits(&self) -> u64 {
        self.near.hits()
    }

    /// Who has a hot key, as some node says.
    ///
    /// # Errors
    /// If no node can tell.
    pub async fn whereabouts(&self, key: usize) -> anyhow::Result<Whereabouts> {
        let request = pb::InspectRequest {
            namespace: self.nodes.namespace.clone(),
            key: self.ledger.name(key),
        };
        for at in 0..self.nodes.len() {
            let mut client = self.nodes.get(at)?;
            let Ok(Ok(answer)) = timeout(ANSWER_LIMIT, client.inspect(request.clone())).await
            else {
                continue;
            };
            let answer = answer.into_inner();
            let owner = answer.lines.iter().find(|line| {
                matches!(
                    line.state(),
                    pb::LineState::Exclusive | pb::LineState::Modified
                )
            });
            if let Some(home) = number(&answer.home) {
                let owner = owner.and_then(|line| number(&line.node));
                return Ok(Whereabouts { key, home, owner });
            }
        }
        anyhow::bail!("no node knows who has {:?}", self.ledger.name(key))
    }

    /// Waits until every hot key was written after now.
    ///
    /// # Errors
    /// If that takes longer than a minute.
    pub async fn serving(&self) -> anyhow::Result<()> {
        let before = self.ledger.writes();
        let again = until("every hot key is written", SERVE_LIMIT, || async {
            let now = self.ledger.writes();
            let silent = (0..HOT).filter(|key| now.get(*key) <= before.get(*key));
            match silent.count() {
                0 => Ok(()),
                silent => Err(format!("{silent} of {HOT} keys were not")),
            }
        });
        Ok(again.await?)
    }

    /// Stops the clients, reads every key once more, and judges what was seen.
    ///
    /// # Errors
    /// If a client failed in a way that it should not, or a key cannot be read.
    pub async fn finish(mut self, mut seed: StdRng) -> anyhow::Result<Summary> {
        self.stop.cancel();
        while let Some(ended) = self.clients.join_next().await {
            ended??;
        }
        let mut reader = client::User::new(&self.nodes, &self.ledger, seed.random());
        reader.read_all().await?;
        Ok(self.ledger.judge())
    }
}

/// The number of a node by its name, `node-1` being 0.
fn number(name: &str) -> Option<usize> {
    let number: usize = name.strip_prefix("node-")?.parse().ok()?;
    number.checked_sub(1)
}
