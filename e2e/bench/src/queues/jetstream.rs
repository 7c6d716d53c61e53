//! NATS JetStream as a peer: three servers, a work queue with three replicas in files, and a durable consumer
//! that all clients pull from.
//!
//! Invariant: the servers run with their defaults but for `sync_interval`, where that is asked for. By default
//! they sync to disk every two minutes.

mod servers;

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context, anyhow};
use async_nats::{
    Subject,
    jetstream::{
        self,
        consumer::{AckPolicy, PullConsumer, pull},
        stream::{self, RetentionPolicy, StorageType},
    },
};
use bytes::Bytes;
use lockstep_harness::poll::until;

use self::servers::Cluster;
pub use self::servers::{knows_sync_interval, program, version};
use super::peer::{Consumer, PREFETCH, Peer, Publisher};
use crate::usage::ProcessId;

/// How long the servers may take until they can place a stream.
const PLACEMENT_LIMIT: Duration = Duration::from_secs(20);
/// Longer than the client's default, so that a slow confirm is measured and does not end the run.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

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

    async fn connect(&self, number: usize) -> anyhow::Result<jetstream::Context> {
        let clients = self.cluster.clients();
        let address: &SocketAddr = clients
            .get(number % clients.len().max(1))
            .context("no server")?;
        open(*address).await
    }
}

/// A connection of its own.
async fn open(address: SocketAddr) -> anyhow::Result<jetstream::Context> {
    let mut context = jetstream::new(async_nats::connect(address.to_string()).await?);
    context.set_timeout(REQUEST_TIMEOUT);
    Ok(context)
}

impl Peer for JetStream {
    type Publisher = JetStreamPublisher;
    type Consumer = pull::Stream;

    fn name(&self) -> &'static str {
        match self.sync {
            Sync::Default => "jetstream",
            Sync::Always => "jetstream_synced",
        }
    }

    async fn create(&self, queue: &str, consumers: usize) -> anyhow::Result<()> {
        let stream = stream::Config {
            name: queue.to_owned(),
            subjects: vec![queue.to_owned()],
            retention: RetentionPolicy::WorkQueue,
            storage: StorageType::File,
            num_replicas: 3,
            ..stream::Config::default()
        };
        let context = self.connect(0).await?;
        // Servers that are ready may not have heard of each other yet.
        let created = until("JetStream places the stream", PLACEMENT_LIMIT, || async {
            let created = context.create_stream(stream.clone()).await;
            created.map_err(|error| error.to_string())
        });
        let stream = created.await?;
        let consumer = pull::Config {
            durable_name: Some(queue.to_owned()),
            ack_policy: AckPolicy::Explicit,
            max_ack_pending: i64::from(PREFETCH) * i64::try_from(consumers)?,
            ..pull::Config::default()
        };
        stream.create_consumer(consumer).await?;
        Ok(())
    }

    async fn publisher(&self, queue: &str, number: usize) -> anyhow::Result<JetStreamPublisher> {
        Ok(JetStreamPublisher {
            context: self.connect(number).await?,
            subject: Subject::from(queue.to_owned()),
        })
    }

    async fn consumer(&self, queue: &str, number: usize) -> anyhow::Result<pull::Stream> {
        let context = self.connect(number).await?;
        let consumer: PullConsumer = context.get_consumer_from_stream(queue, queue).await?;
        let batches = consumer.stream().max_messages_per_batch(PREFETCH as usize);
        Ok(batches.messages().await?)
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
    context: jetstream::Context,
    subject: Subject,
}

impl Publisher for JetStreamPublisher {
    async fn publish(&self, body: Bytes) -> anyhow::Result<()> {
        self.context
            .publish(self.subject.clone(), body)
            .await?
            .await?;
        Ok(())
    }
}

impl Consumer for pull::Stream {
    async fn next(&mut self) -> anyhow::Result<Bytes> {
        let message = futures::StreamExt::next(self).await;
        let message = message.context("the server has ended the stream")??;
        message.ack().await.map_err(|error| anyhow!(error))?;
        Ok(message.payload.clone())
    }
}
