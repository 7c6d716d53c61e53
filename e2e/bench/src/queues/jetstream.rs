//! NATS JetStream as a peer: three servers, a work queue with three replicas in files, and a durable consumer
//! that all clients pull from.
//!
//! Invariant: the servers run with their defaults but for `sync_interval`, where that is asked for. By default
//! they sync to disk every two minutes.

mod connection;
mod servers;

use std::net::SocketAddr;

use anyhow::Context;
use bytes::Bytes;

pub use self::servers::{knows_sync_interval, program, version};
use self::{
    connection::{Connection, Pulled},
    servers::Cluster,
};
use super::peer::{Consumer, PREFETCH, Peer, Publisher};
use crate::usage::ProcessId;

/// When the servers sync what they have written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sync {
    /// By their default: every two minutes.
    Default,
    /// `sync_interval: always`: before they confirm.
    Always,
}

/// Servers for a benchmark.
pub struct JetStream {
    sync: Sync,
    cluster: Cluster,
    servers: Vec<ProcessId>,
}

impl JetStream {
    /// Starts three servers in a temporary directory and waits until they serve.
    ///
    /// # Errors
    /// If they do not come up.
    pub async fn start(program: &std::path::Path, sync: Sync) -> anyhow::Result<Self> {
        let cluster = Cluster::start(program, sync).await?;
        Ok(Self {
            sync,
            servers: cluster.processes()?,
            cluster,
        })
    }

    async fn connect(&self, number: usize) -> anyhow::Result<Connection> {
        let clients = self.cluster.clients();
        let address: &SocketAddr = clients
            .get(number % clients.len().max(1))
            .context("no server")?;
        Connection::open(*address).await
    }
}

impl Peer for JetStream {
    type Publisher = JetStreamPublisher;
    type Consumer = JetStreamConsumer;

    fn name(&self) -> &'static str {
        match self.sync {
            Sync::Default => "jetstream",
            Sync::Always => "jetstream_synced",
        }
    }

    async fn create(&self, queue: &str, consumers: usize) -> anyhow::Result<()> {
        let connection = self.connect(0).await?;
        let stream = format!(
            r#"{{"name":"{queue}","subjects":["{queue}"],"retention":"workqueue","storage":"file","num_replicas":3,"max_consumers":-1,"max_msgs":-1,"max_bytes":-1,"max_age":0}}"#
        );
        let call = format!("$JS.API.STREAM.CREATE.{queue}");
        connection.ask(&call, stream.as_bytes()).await?;
        let in_flight = PREFETCH as usize * consumers;
        let consumer = format!(
            r#"{{"stream_name":"{queue}","config":{{"durable_name":"{queue}","ack_policy":"explicit","deliver_policy":"all","replay_policy":"instant","max_ack_pending":{in_flight}}}}}"#
        );
        let call = format!("$JS.API.CONSUMER.DURABLE.CREATE.{queue}.{queue}");
        connection.ask(&call, consumer.as_bytes()).await?;
        Ok(())
    }

    async fn publisher(&self, queue: &str, number: usize) -> anyhow::Result<JetStreamPublisher> {
        Ok(JetStreamPublisher {
            connection: self.connect(number).await?,
            subject: queue.into(),
        })
    }

    async fn consumer(&self, queue: &str, number: usize) -> anyhow::Result<JetStreamConsumer> {
        Ok(JetStreamConsumer {
            connection: self.connect(number).await?,
            call: format!("$JS.API.CONSUMER.MSG.NEXT.{queue}.{queue}"),
            asked_for: 0,
        })
    }

    fn servers(&self) -> &[ProcessId] {
        &self.servers
    }

    fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        self.cluster.explain(error)
    }
}

/// Publishes to one subject.
#[derive(Clone)]
pub struct JetStreamPublisher {
    connection: Connection,
    subject: std::sync::Arc<str>,
}

impl Publisher for JetStreamPublisher {
    async fn publish(&self, body: Bytes) -> anyhow::Result<()> {
        self.connection.ask(&self.subject, &body).await?;
        Ok(())
    }
}

/// Pulls messages in batches: the next is asked for when half of the last one has come.
pub struct JetStreamConsumer {
    connection: Connection,
    call: String,
    asked_for: u32,
}

impl Consumer for JetStreamConsumer {
    async fn next(&mut self) -> anyhow::Result<Bytes> {
        loop {
            if self.asked_for <= PREFETCH / 2 {
                let more = PREFETCH - self.asked_for;
                self.connection.pull(&self.call, more);
                self.asked_for += more;
            }
            match self.connection.pulled().await? {
                Pulled::Message { body, reply } => {
                    self.asked_for = self.asked_for.saturating_sub(1);
                    self.connection.send(&reply, b"+ACK");
                    return Ok(body);
                }
                // A request ran out, or was refused: what is left of it is asked for again.
                Pulled::Ended { left } => self.asked_for = self.asked_for.saturating_sub(left),
            }
        }
    }
}
