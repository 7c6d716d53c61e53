//! The servers that a library calls.
//!
//! Invariant: a peer's library calls the server that leads, as Lockstep's clients do.

use std::net::SocketAddr;

use anyhow::Context as _;
use lockstep_harness::cluster::{ClusterOptions, NodeAddresses};

use crate::{
    peer::{Peer as _, lockstep::start_nodes},
    queues::peer::Peer as _,
    resp::servers::{self as redis, Durability, RedisServers},
    table::{locks, queues, samples::Samples},
    usage::ProcessId,
};

#[derive(Clone, Copy, Debug)]
pub(super) enum Peer {
    Etcd,
    ZooKeeper,
    RabbitMq,
    Redis,
}

/// Servers of any kind, which end when this is dropped.
pub(super) struct System {
    pub(super) processes: Vec<ProcessId>,
    /// Adds to an error where their logs are, and keeps them.
    pub(super) explain: Box<dyn FnMut(anyhow::Error) -> anyhow::Error>,
}

impl System {
    fn new(
        processes: Vec<ProcessId>,
        explain: impl FnMut(anyhow::Error) -> anyhow::Error + 'static,
    ) -> Self {
        let explain = Box::new(explain);
        Self { processes, explain }
    }

    pub(super) async fn lockstep(
        options: ClusterOptions,
    ) -> anyhow::Result<(Self, Vec<NodeAddresses>)> {
        let (mut cluster, processes) = Box::pin(start_nodes(options.with_front_ends())).await?;
        let nodes = (0..cluster.size()).map(|at| cluster.addresses(at));
        let nodes = nodes.collect::<anyhow::Result<_>>()?;
        Ok((Self::new(processes, move |it| cluster.explain(it)), nodes))
    }

    pub(super) async fn peer(
        peer: Peer,
        samples: &mut Samples,
    ) -> anyhow::Result<(Self, SocketAddr)> {
        Ok(match peer {
            Peer::Etcd => {
                let mut etcd = Box::pin(locks::start_etcd(samples)).await?;
                let (processes, leader) = (etcd.servers().to_vec(), etcd.leader()?);
                (Self::new(processes, move |it| etcd.explain(it)), leader)
            }
            Peer::ZooKeeper => {
                let mut servers = Box::pin(locks::start_zookeeper(samples)).await?;
                let (processes, leader) = (servers.servers().to_vec(), servers.leader);
                (Self::new(processes, move |it| servers.explain(it)), leader)
            }
            Peer::RabbitMq => {
                let mut nodes = Box::pin(queues::start_rabbitmq(samples)).await?;
                // A queue is led by the node that it was declared at.
                let (processes, first) = (nodes.servers().to_vec(), nodes.address(0)?);
                (Self::new(processes, move |it| nodes.explain(it)), first)
            }
            Peer::Redis => {
                let program = redis::program().context("name its server in LOCKSTEP_REDIS")?;
                let version = redis::version(&program).await?;
                samples.versions.insert("redis", version);
                let started = RedisServers::start(&program, Durability::Replicated, None);
                let mut servers = Box::pin(started).await?;
                let (processes, primary) = (servers.processes.clone(), servers.primary);
                (Self::new(processes, move |it| servers.explain(it)), primary)
            }
        })
    }
}
