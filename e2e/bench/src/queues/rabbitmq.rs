//! RabbitMQ as a peer: three nodes, and a quorum queue with three replicas.
//!
//! Invariant: the nodes run with their defaults: a quorum queue syncs to disk before it confirms. Publishers
//! ask for confirms, and messages are persistent.

mod connection;
mod frame;
mod servers;

use std::path::Path;

use anyhow::Context;
use bytes::Bytes;

pub use self::servers::{program, version};
use self::{
    connection::{Connection, Publishing},
    servers::Cluster,
};
use super::peer::{Consumer, PREFETCH, Peer, Publisher};
use crate::usage::ProcessId;

/// Nodes for a benchmark.
pub struct RabbitMq {
    cluster: Cluster,
    servers: Vec<ProcessId>,
}

impl RabbitMq {
    /// Starts three nodes in a temporary directory and waits until they are a cluster.
    ///
    /// # Errors
    /// If they do not come up.
    pub async fn start(program: &Path) -> anyhow::Result<Self> {
        let cluster = Cluster::start(program).await?;
        Ok(Self {
            servers: cluster.processes()?,
            cluster,
        })
    }

    async fn connect(&self, number: usize) -> anyhow::Result<Connection> {
        let clients = self.cluster.clients();
        let address = clients.get(number % clients.len().max(1));
        Connection::open(*address.context("no node")?).await
    }
}

impl Peer for RabbitMq {
    type Publisher = RabbitMqPublisher;
    type Consumer = RabbitMqConsumer;

    fn name(&self) -> &'static str {
        "rabbitmq"
    }

    async fn create(&self, queue: &str, _consumers: usize) -> anyhow::Result<()> {
        self.connect(0).await?.declare(queue).await
    }

    async fn publisher(&self, queue: &str, number: usize) -> anyhow::Result<RabbitMqPublisher> {
        let connection = self.connect(number).await?;
        Ok(RabbitMqPublisher {
            publishing: connection.publish_to(queue).await?,
        })
    }

    async fn consumer(&self, queue: &str, number: usize) -> anyhow::Result<RabbitMqConsumer> {
        let mut connection = self.connect(number).await?;
        connection.consume(queue, PREFETCH).await?;
        Ok(RabbitMqConsumer { connection })
    }

    fn servers(&self) -> &[ProcessId] {
        &self.servers
    }

    fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        self.cluster.explain(error)
    }
}

/// Publishes to one queue.
#[derive(Clone)]
pub struct RabbitMqPublisher {
    publishing: Publishing,
}

impl Publisher for RabbitMqPublisher {
    async fn publish(&self, body: Bytes) -> anyhow::Result<()> {
        self.publishing.publish(&body).await
    }
}

/// Consumes from one queue.
pub struct RabbitMqConsumer {
    connection: Connection,
}

impl Consumer for RabbitMqConsumer {
    async fn next(&mut self) -> anyhow::Result<Bytes> {
        let (tag, body) = self.connection.delivery().await?;
        self.connection.acknowledge(tag);
        Ok(body)
    }
}
