//! What Amazon SQS's protocol costs: batches of ten beside the same calls in gRPC, and long polls that get nothing.
//!
//! Invariant: both protocols get the same loop, on queues with the same settings, in turns on one cluster.

use std::{net::SocketAddr, time::Duration};

use anyhow::ensure;
use bytes::Bytes;
use futures::future::try_join_all;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    figure::{Figures, Goal, quantile},
    sqs::{Entry, Sqs},
};
use lockstep_proto::queue::v1::{self as pb, queue_service_client::QueueServiceClient};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tonic::transport::Channel;

use crate::{
    peer::lockstep::start_nodes,
    usage::{ProcessId, Usage},
};

const BATCH: u32 = 10;
const MESSAGE_BYTES: usize = 256;
/// Runs of each protocol. The median counts.
const ROUNDS: usize = 3;
/// The longest poll that SQS allows.
const POLL_SECONDS: u32 = 20;
const RATIO_GOAL: Goal = Goal::at_least(0.6);
const IDLE_GOAL: Goal = Goal::at_most(2.0);

/// How much is measured.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// Clients that send, receive and delete.
    pub clients: usize,
    /// Of one run.
    pub run: Duration,
    /// Long polls on an empty queue; 0 leaves that part out.
    pub polls: usize,
}

enum Client {
    Native(QueueServiceClient<Channel>),
    Sqs(Sqs),
}

impl Client {
    /// Sends a batch, receives one and deletes it. Returns how many were deleted.
    async fn cycle(&mut self) -> anyhow::Result<usize> {
        match self {
            Self::Native(client) => native_cycle(client).await,
            Self::Sqs(client) => sqs_cycle(client).await,
        }
    }
}

async fn native_cycle(client: &mut QueueServiceClient<Channel>) -> anyhow::Result<usize> {
    let queue = || "native".to_owned();
    let message = pb::Message {
        data: Bytes::from_static(&[b'x'; MESSAGE_BYTES]),
        ..pb::Message::default()
    };
    let publish = pb::PublishRequest {
        queue: queue(),
        messages: vec![message; BATCH as usize],
        ..pb::PublishRequest::default()
    };
    client.publish(publish).await?;
    let receive = pb::ReceiveRequest {
        queue: queue(),
        max_messages: BATCH,
        wait_ms: 1_000,
    };
    let deliveries = client.receive(receive).await?.into_inner().deliveries;
    if deliveries.is_empty() {
        return Ok(0);
    }
    let settlements = deliveries.into_iter().map(|delivery| pb::Settlement {
        receipt: delivery.receipt,
        verdict: Some(pb::settlement::Verdict::Ack(pb::Ack {})),
    });
    let settle = pb::SettleRequest {
        queue: queue(),
        settlements: settlements.collect(),
    };
    let results = client.settle(settle).await?.into_inner().results;
    Ok(results
        .iter()
        .filter(|result| result.failure.is_none())
        .count())
}

async fn sqs_cycle(client: &mut Sqs) -> anyhow::Result<usize> {
    let entries = (0..BATCH).map(|id| Entry {
        id: id.to_string(),
        message_body: Some("x".repeat(MESSAGE_BYTES)),
        ..Entry::default()
    });
    let entries: Vec<_> = entries.collect();
    client.batch("SendMessageBatch", "sqs", &entries).await?;
    let messages = client.receive("sqs", BATCH, 1).await?;
    if messages.is_empty() {
        return Ok(0);
    }
    let entries = messages.into_iter().enumerate().map(|(id, message)| Entry {
        id: id.to_string(),
        receipt_handle: Some(message.receipt_handle),
        ..Entry::default()
    });
    let entries: Vec<_> = entries.collect();
    Ok(client
        .batch("DeleteMessageBatch", "sqs", &entries)
        .await?
        .len())
}

/// Starts three nodes, and measures on them.
///
/// # Errors
/// If the cluster fails.
pub async fn run(size: Size, figures: &mut Figures) -> anyhow::Result<()> {
    let options = ClusterOptions {
        own_group: true,
        ..ClusterOptions::new("sqs").with_front_ends()
    };
    let (mut cluster, servers) = start_nodes(options).await?;
    let ran = measure(&cluster, &servers, size, figures).await;
    ran.map_err(|error| cluster.explain(error))
}

async fn measure(
    cluster: &Cluster,
    servers: &[ProcessId],
    size: Size,
    figures: &mut Figures,
) -> anyhow::Result<()> {
    cluster
        .wait_settled("all replicas are in place", servers.len())
        .await?;
    let address = |client: usize| anyhow::Ok(cluster.addresses(client % servers.len())?.sqs);
    for queue in ["native", "sqs", "idle"] {
        Sqs::new(address(0)?).create(queue, &[]).await?;
    }
    // First, while the nodes have nothing to clean up.
    if size.polls > 0 {
        let addresses = (0..size.polls).map(address).collect::<Result<_, _>>()?;
        idle(servers, addresses, figures).await?;
    }
    let (mut native_runs, mut sqs_runs) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let (mut native, mut sqs) = (Vec::new(), Vec::new());
        for client in 0..size.clients {
            let channel = cluster.channel(client % servers.len(), Duration::from_secs(30))?;
            native.push(Client::Native(QueueServiceClient::new(channel)));
            sqs.push(Client::Sqs(Sqs::new(address(client)?)));
        }
        native_runs.push(Usage::during(servers, rate(native, size.run)).await?);
        sqs_runs.push(Usage::during(servers, rate(sqs, size.run)).await?);
    }
    figures.set("clients", size.clients);
    let [native, sqs] = [("native", native_runs), ("sqs", sqs_runs)].map(|(name, runs)| {
        let (rates, costs): (Vec<_>, Vec<_>) = runs
            .into_iter()
            .map(|(rate, usage)| {
                (
                    rate,
                    usage.busiest() * 1e6 / (rate * size.run.as_secs_f64()),
                )
            })
            .unzip();
        let rate = quantile(&rates, 0.5);
        figures.note(&format!("{name}_batches_of_ten"), rate, "messages/s");
        figures.note(&format!("{name}_busiest_cpu"), quantile(&costs, 0.5), "us");
        rate
    });
    figures.judge("sqs_to_native", sqs / native, "ratio", RATIO_GOAL);
    Ok(())
}

/// Messages that are sent, received and deleted in a second.
async fn rate(clients: Vec<Client>, run: Duration) -> anyhow::Result<f64> {
    let until = Instant::now() + run;
    let tasks = clients.into_iter().map(|mut client| {
        tokio::spawn(async move {
            let mut deleted = 0;
            loop {
                let more = Box::pin(client.cycle()).await?;
                if Instant::now() >= until {
                    return anyhow::Ok(deleted);
                }
                deleted += more;
            }
        })
    });
    let counts = try_join_all(tasks).await?;
    let deleted: usize = counts.into_iter().sum::<anyhow::Result<usize>>()?;
    Ok(deleted as f64 / run.as_secs_f64())
}

/// What all nodes together use with these polls, beyond what they use without any.
async fn idle(
    servers: &[ProcessId],
    addresses: Vec<SocketAddr>,
    figures: &mut Figures,
) -> anyhow::Result<()> {
    let period = Duration::from_secs(POLL_SECONDS.into());
    let percent = async || {
        let before = Usage::now(servers)?;
        sleep(2 * period).await;
        anyhow::Ok(100.0 * Usage::now(servers)?.since(before).servers / (2 * period).as_secs_f64())
    };
    let without = percent().await?;
    let (count, mut polls) = (addresses.len(), JoinSet::new());
    for address in addresses {
        polls.spawn(async move {
            let mut client = Sqs::new(address);
            while client.receive("idle", BATCH, POLL_SECONDS).await.is_ok() {}
        });
        // Real pollers do not start together.
        sleep(period.div_f64(count as f64)).await;
    }
    sleep(period).await;
    let with = percent().await?;
    ensure!(polls.try_join_next().is_none(), "a long poll has failed");
    figures.note("idle_cluster", without, "%");
    figures.judge(
        &format!("idle_{count}_polls"),
        with - without,
        "%",
        IDLE_GOAL,
    );
    Ok(())
}
