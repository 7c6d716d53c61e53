//! Producers and consumers of a queue, and what is judged of them.
//!
//! The judgement is Jepsen's *total queue*: whatever was acknowledged to its producer has to be delivered by the time
//! the queue is empty, and nothing else may be. Messages of one key come in their order, one at a time or in one
//! SQS receive.

mod consumer;
mod ledger;
mod producer;
mod sqs;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::Context as _;
use lockstep_proto::queue::v1::{self as pb, queue_service_client::QueueServiceClient};
use rand::{SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::{channel, poll::until};

pub use ledger::{Ledger, Summary};

mod topic;
pub use topic::TopicLoad;

/// Lease of a delivery: short, so that what a lost consumer had comes again within the drill.
const VISIBILITY: Duration = Duration::from_secs(5);
/// How long it may take to empty the queue in the end: several leases, on a busy machine.
const DRAIN_LIMIT: Duration = Duration::from_secs(90);
/// How long messages may fail to come after a fault.
const SERVE_LIMIT: Duration = Duration::from_secs(60);
/// So many new messages show that the queue serves: more than all producers have under way.
const PROOF: u64 = 600;

type Client = QueueServiceClient<Channel>;

/// Ways to a cluster's nodes, and the queue that is used there.
#[derive(Clone)]
struct Nodes {
    channels: Arc<Vec<Channel>>,
    queue: String,
    /// A second queue, whose partitions count as the first one's.
    other: Option<&'static str>,
}

impl Nodes {
    fn new(endpoints: &[String], queue: &str) -> anyhow::Result<Self> {
        let channels = endpoints.iter().map(|endpoint| channel::open(endpoint));
        Ok(Self {
            channels: Arc::new(channels.collect::<anyhow::Result<_>>()?),
            queue: queue.to_owned(),
            other: None,
        })
    }

    async fn partitions(&self) -> Result<Vec<pb::PartitionInfo>, String> {
        let mut all = self.partitions_of(&self.queue).await?;
        if let Some(other) = self.other {
            all.extend(self.partitions_of(other).await?);
        }
        Ok(all)
    }

    /// A queue's partitions, as the first node that answers tells them.
    async fn partitions_of(&self, queue: &str) -> Result<Vec<pb::PartitionInfo>, String> {
        let mut failure = String::new();
        for channel in self.channels.iter() {
            let request = pb::GetQueueRequest {
                name: queue.to_owned(),
                ..Default::default()
            };
            match Client::new(channel.clone()).get_queue(request).await {
                Ok(found) => return Ok(found.into_inner().partitions),
                Err(status) => failure = status.to_string(),
            }
        }
        Err(failure)
    }

    /// One of them.
    fn any(&self, rng: &mut StdRng) -> anyhow::Result<Client> {
        let channel = self.channels.choose(rng).context("a cluster has nodes")?;
        Ok(Client::new(channel.clone()).max_decoding_message_size(64 << 20))
    }
}

/// A load on a queue.
pub struct QueueLoad {
    ledger: Arc<Ledger>,
    nodes: Nodes,
    publishing: CancellationToken,
    consuming: CancellationToken,
    producers: JoinSet<anyhow::Result<()>>,
    consumers: JoinSet<anyhow::Result<()>>,
    rng: StdRng,
}

impl QueueLoad {
    /// Makes the queue and the clients: half produce, half consume. A queue that exists must be empty.
    ///
    /// # Errors
    /// If the queue cannot be made.
    pub async fn start(
        endpoints: &[String],
        queue: &str,
        clients: usize,
        seed: u64,
    ) -> anyhow::Result<Self> {
        Self::start_paced(endpoints, queue, clients, seed, Duration::ZERO).await
    }

    /// The same, with producers that pause for up to `think` after each batch.
    ///
    /// # Errors
    /// If the queue cannot be made.
    pub async fn start_paced(
        endpoints: &[String],
        queue: &str,
        clients: usize,
        seed: u64,
        think: Duration,
    ) -> anyhow::Result<Self> {
        let nodes = Nodes::new(endpoints, queue)?;
        let mut rng = StdRng::seed_from_u64(seed);
        let request = pb::CreateQueueRequest {
            name: queue.to_owned(),
            settings: Some(pb::QueueSettings {
                visibility_ms: u64::try_from(VISIBILITY.as_millis())?,
                max_deliveries: 1_000,
                ..pb::QueueSettings::default()
            }),
            manager: String::new(),
        };
        if nodes.partitions().await.is_err() {
            nodes.any(&mut rng)?.create_queue(request).await?;
        }
        let mut load = Self::without_clients(nodes, rng);
        for _ in 0..clients.div_ceil(2).max(1) {
            let mut producer = producer::Producer::new(&load.nodes, &load.ledger, &mut load.rng);
            producer.think = think;
            load.producers.spawn(producer.run(load.publishing.clone()));
            let consumer =
                consumer::Consumer::new(&load.nodes, &load.ledger, &load.publishing, &mut load.rng);
            load.consumers.spawn(consumer.run(load.consuming.clone()));
        }
        Ok(load)
    }

    /// As [`Self::start`], through these ports for Amazon SQS, with a standard queue and a FIFO queue.
    ///
    /// # Errors
    /// If the queues cannot be made.
    pub async fn through_sqs(
        endpoints: &[String],
        ports: &[SocketAddr],
        clients: usize,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let nodes = Nodes {
            other: Some(sqs::FIFO),
            ..Nodes::new(endpoints, sqs::STANDARD)?
        };
        sqs::create(*ports.first().context("a cluster has nodes")?).await?;
        let mut load = Self::without_clients(nodes, StdRng::seed_from_u64(seed));
        let queues = [sqs::STANDARD, sqs::FIFO].repeat(clients.div_ceil(4).max(1));
        for queue in &queues {
            let producer = sqs::Client::new(ports, queue, &load.ledger, &mut load.rng);
            load.producers
                .spawn(producer.produce(queues.len(), load.publishing.clone()));
            let consumer = sqs::Client::new(ports, queue, &load.ledger, &mut load.rng);
            load.consumers
                .spawn(consumer.consume(load.publishing.clone(), load.consuming.clone()));
        }
        Ok(load)
    }

    fn without_clients(nodes: Nodes, rng: StdRng) -> Self {
        Self {
            ledger: Arc::default(),
            nodes,
            publishing: CancellationToken::new(),
            consuming: CancellationToken::new(),
            producers: JoinSet::new(),
            consumers: JoinSet::new(),
            rng,
        }
    }

    /// What has happened so far.
    #[must_use]
    pub fn ledger(&self) -> &Arc<Ledger> {
        &self.ledger
    }

    /// The shards that have the queue's partitions.
    ///
    /// # Errors
    /// If no node can tell.
    pub async fn shards(&self) -> anyhow::Result<Vec<u32>> {
        let found = until("a node describes the queue", SERVE_LIMIT, || {
            self.nodes.partitions()
        });
        Ok(found.await?.iter().map(|part| part.shard).collect())
    }

    /// Waits until new messages are acknowledged and delivered.
    ///
    /// # Errors
    /// If that takes longer than a minute.
    pub async fn serving(&self) -> anyhow::Result<()> {
        let (sent, came) = (self.ledger.acknowledged(), self.ledger.deliveries());
        let again = until("messages come and go", SERVE_LIMIT, || async {
            let sent = self.ledger.acknowledged() - sent;
            let came = self.ledger.deliveries() - came;
            if sent.min(came) > PROOF {
                Ok(())
            } else {
                Err(format!("{sent} were acknowledged, {came} delivered"))
            }
        });
        Ok(again.await?)
    }

    /// Stops the producers, waits until the queue is empty, and sums up.
    ///
    /// # Errors
    /// If a client failed in a way that it should not.
    pub async fn finish(mut self) -> anyhow::Result<Summary> {
        self.publishing.cancel();
        while let Some(ended) = self.producers.join_next().await {
            ended??;
        }
        let drained = until("the queue is empty", DRAIN_LIMIT, || async {
            let parts = self.nodes.partitions().await?;
            let left = parts
                .iter()
                .map(|part| part.ready + part.delayed + part.in_flight);
            match left.sum::<u64>() {
                0 => Ok(()),
                left => Err(format!("{left} messages are left")),
            }
        });
        let drained = drained.await;
        self.consuming.cancel();
        while let Some(ended) = self.consumers.join_next().await {
            ended??;
        }
        let mut summary = self.ledger.summary();
        if let Err(late) = drained {
            summary.violations.push(late.to_string());
            summary.violation_count += 1;
        }
        Ok(summary)
    }
}
