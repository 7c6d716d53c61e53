//! The SDK's producers and a receiver on a short queue that is deleted and created again and again.
//!
//! Checks: each queue delivers a key's messages in order. Any of them may be lost with its queue, and a delayed try may
//! reach a later queue, which cannot know it.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use futures::future::join_all;
use lockstep_client::{Message, Producer, QueueOptions, Queues};
use lockstep_node::service::queues::receipt::Receipt;
use lockstep_proto::queue::v1::{self as pb, queue_service_client::QueueServiceClient};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::transport::Channel;

use super::{FAULT_INJECTED, Load, MAJORITY_HEALED, Verdict, report_failure, sdk};
use crate::{
    admin::connect,
    cluster::hosts,
    plan::Plan,
    random::{MILLISECOND, SECOND, pick},
};

const QUEUE: &str = "recreated";
const PRODUCERS: usize = 4;
const KEYS: usize = 3 * PRODUCERS;

/// Wakes the producers.
static SEND: Notify = Notify::const_new();

/// The queues and numbers of each key's messages.
type Delivered = Arc<Mutex<[BTreeSet<(u64, usize)>; KEYS]>>;

pub struct Recreation {
    delivered: Delivered,
    clients: JoinSet<()>,
}

impl Recreation {
    pub async fn start(plan: &Plan) -> anyhow::Result<Self> {
        let (delivered, mut clients) = (Delivered::default(), JoinSet::new());
        let commit_time = 2 * plan.peer_latency + plan.sync_time + MILLISECOND;
        clients.spawn(report_failure(recreate(
            sdk(plan).await?.queues(),
            commit_time,
        )));
        for id in 0..PRODUCERS {
            let producer = sdk(plan).await?.queues().producer(QUEUE);
            clients.spawn(report_failure(produce(id, producer, commit_time)));
        }
        let nodes = hosts(plan.founders)
            .map(connect)
            .map(QueueServiceClient::new);
        clients.spawn(report_failure(consume(
            nodes.collect(),
            Arc::clone(&delivered),
        )));
        Ok(Self { delivered, clients })
    }
}

async fn pause(longest: Duration) {
    sleep(rand::random_range(Duration::ZERO..longest)).await;
}

async fn recreate(queues: Queues, commit_time: Duration) -> anyhow::Result<Infallible> {
    loop {
        let options = QueueOptions::new()
            .partitions(rand::random_range(2..=4))
            .max_length(pick(&mut rand::rng(), [4_u64, 64]))
            .visibility(2 * SECOND)
            .max_deliveries(1_000);
        SEND.notify_waiters();
        // Others take the name as soon as it is free.
        let early = (0..3).map(|_| async {
            pause(3 * commit_time).await;
            queues.declare_with(QUEUE, &options).await
        });
        let delete = async {
            pause(2 * commit_time).await;
            queues.force_delete(QUEUE).await
        };
        // Any of these may fail during a fault, and the next round makes up for it.
        let _ = tokio::join!(delete, join_all(early));
        let _ = queues.declare_with(QUEUE, &options).await;
        pause(SECOND).await;
        // Behind a slow link, all that is sent during deletions may be deleted too, and would show no progress.
        if MAJORITY_HEALED.load(Ordering::Relaxed) {
            SEND.notify_waiters();
        }
        let _ = timeout(2 * SECOND, FAULT_INJECTED.notified()).await;
    }
}

/// Sends a few pipelined requests whenever it is woken, with a message for each of its keys.
async fn produce(
    id: usize,
    producer: Producer,
    commit_time: Duration,
) -> anyhow::Result<Infallible> {
    let mut numbers = (id..).step_by(PRODUCERS);
    loop {
        SEND.notified().await;
        pause(3 * commit_time).await;
        let mut confirmations = Vec::new();
        for _ in 0..rand::random_range(2..=3) {
            for number in numbers.by_ref().take(KEYS / PRODUCERS) {
                let message =
                    Message::new(number.to_string()).with_key((number % KEYS).to_string());
                confirmations.push(producer.send(message).await?);
            }
            pause(3 * commit_time).await;
        }
        join_all(confirmations).await;
    }
}

/// Not the SDK's consumer, which hides the receipts that tell the queues apart.
async fn consume(
    mut nodes: Vec<QueueServiceClient<Channel>>,
    delivered: Delivered,
) -> anyhow::Result<Infallible> {
    loop {
        let request = pb::ReceiveRequest {
            queue: QUEUE.to_owned(),
            max_messages: KEYS as u32,
            wait_ms: 1_000,
        };
        let Ok(received) = nodes[0].receive(request).await else {
            nodes.rotate_left(1);
            sleep(50 * MILLISECOND).await;
            continue;
        };
        let deliveries = received.into_inner().deliveries;
        // Through a node with slow links, a receive takes longer than a queue lives, and is empty for ever.
        if deliveries.is_empty() && MAJORITY_HEALED.load(Ordering::Relaxed) {
            nodes.rotate_left(1);
            continue;
        }
        let mut settlements = Vec::new();
        for pb::Delivery {
            receipt, message, ..
        } in deliveries
        {
            let number: usize = str::from_utf8(&message.unwrap_or_default().data)?.parse()?;
            let queue = Receipt::decode("receipt", &receipt)
                .ok()
                .context("a malformed receipt")?
                .partition
                .queue
                .0;
            let of_key = &mut delivered.lock()[number % KEYS];
            let later = of_key
                .range((queue, number)..(queue + 1, 0))
                .next()
                .copied();
            ensure!(
                !of_key.insert((queue, number)) || later.is_none(),
                "message {number} came first after {later:?} of its key"
            );
            let verdict = Some(pb::settlement::Verdict::Ack(pb::Ack::default()));
            settlements.push(pb::Settlement { receipt, verdict });
        }
        // If it fails, they come again.
        let _ = nodes[0]
            .settle(pb::SettleRequest {
                queue: QUEUE.to_owned(),
                settlements,
            })
            .await;
    }
}

impl Load for Recreation {
    fn progress(&self) -> Vec<u64> {
        self.delivered
            .lock()
            .iter()
            .map(|numbers| numbers.len() as u64)
            .collect()
    }

    fn finish(mut self: Box<Self>, _: usize) -> Verdict {
        self.clients.abort_all();
        Box::pin(async { Ok(Vec::new()) })
    }
}
