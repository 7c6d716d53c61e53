//! RabbitMQ as a peer: three nodes, and a quorum queue with three replicas.
//!
//! Invariant: the nodes run with their defaults: a quorum queue syncs to disk before it confirms. Publishers
//! ask for confirms, and messages are persistent.

mod servers;

use std::{net::SocketAddr, path::Path};

use anyhow::{Context, ensure};
use bytes::Bytes;
use lapin::{
    BasicProperties, Channel, Connection, ConnectionProperties,
    options::{
        BasicAckOptions, BasicConsumeOptions, BasicPublishOptions, BasicQosOptions,
        ConfirmSelectOptions, QueueDeclareOptions,
    },
    types::{AMQPValue, FieldTable, ShortString},
};

use self::servers::Cluster;
pub use self::servers::{program, version};
use super::peer::{Consumer, PREFETCH, Peer, Publisher};
use crate::usage::ProcessId;

/// The delivery mode of messages that are written to disk.
const PERSISTENT: u8 = 2;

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

    /// Where the client of this number connects.
    pub(crate) fn address(&self, number: usize) -> anyhow::Result<SocketAddr> {
        let clients = self.cluster.clients();
        let address = clients.get(number % clients.len().max(1));
        address.copied().context("no node")
    }

    async fn connect(&self, number: usize) -> anyhow::Result<Channel> {
        open(self.address(number)?).await
    }
}

/// A channel on a connection of its own, which lasts as long as the channel.
async fn open(address: SocketAddr) -> anyhow::Result<Channel> {
    let uri = format!("amqp://{address}/%2f");
    let connection = Connection::connect(&uri, ConnectionProperties::default()).await?;
    Ok(connection.create_channel().await?)
}

impl Peer for RabbitMq {
    type Publisher = RabbitMqPublisher;
    type Consumer = lapin::Consumer;

    fn name(&self) -> &'static str {
        "rabbitmq"
    }

    async fn create(&self, queue: &str, _consumers: usize) -> anyhow::Result<()> {
        let options = QueueDeclareOptions {
            durable: true,
            ..QueueDeclareOptions::default()
        };
        let mut arguments = FieldTable::default();
        arguments.insert(
            "x-queue-type".into(),
            AMQPValue::LongString("quorum".into()),
        );
        let channel = self.connect(0).await?;
        channel
            .queue_declare(queue.into(), options, arguments)
            .await?;
        Ok(())
    }

    async fn publisher(&self, queue: &str, number: usize) -> anyhow::Result<RabbitMqPublisher> {
        let channel = self.connect(number).await?;
        channel
            .confirm_select(ConfirmSelectOptions::default())
            .await?;
        Ok(RabbitMqPublisher {
            channel,
            queue: queue.into(),
        })
    }

    async fn consumer(&self, queue: &str, number: usize) -> anyhow::Result<lapin::Consumer> {
        let channel = self.connect(number).await?;
        channel
            .basic_qos(PREFETCH.try_into()?, BasicQosOptions::default())
            .await?;
        let options = BasicConsumeOptions::default();
        Ok(channel
            .basic_consume(queue.into(), "".into(), options, FieldTable::default())
            .await?)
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
    channel: Channel,
    queue: ShortString,
}

impl Publisher for RabbitMqPublisher {
    async fn publish(&self, body: Bytes) -> anyhow::Result<()> {
        let (queue, options) = (self.queue.clone(), BasicPublishOptions::default());
        let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
        let sent = self
            .channel
            .basic_publish("".into(), queue, options, &body, properties);
        ensure!(sent.await?.await?.is_ack(), "a message was not confirmed");
        Ok(())
    }
}

impl Consumer for lapin::Consumer {
    async fn next(&mut self) -> anyhow::Result<Bytes> {
        let delivery = futures::StreamExt::next(self).await;
        let delivery = delivery.context("the node has ended the stream")??;
        delivery.ack(BasicAckOptions::default()).await?;
        Ok(delivery.data.into())
    }
}
