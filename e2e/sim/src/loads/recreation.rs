//! The SDK's producer and consumer on a short queue that is deleted and created again and again.
//!
//! Checks: a key's messages come in order. Any of them may be lost with its queue.

use std::{collections::BTreeSet, convert::Infallible, sync::Arc};

use anyhow::ensure;
use lockstep_client::{Message, QueueOptions, Queues};
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{FAULT_INJECTED, Load, Pacer, Verdict, report_failure, sdk};
use crate::{
    plan::Plan,
    random::{MILLISECOND, SECOND},
};

const QUEUE: &str = "recreated";
const KEYS: usize = 8;

/// The numbers of each key's messages.
type Delivered = Arc<Mutex<[BTreeSet<usize>; KEYS]>>;

pub struct Recreation {
    delivered: Delivered,
    clients: JoinSet<()>,
}

impl Recreation {
    pub async fn start(plan: &Plan) -> anyhow::Result<Self> {
        let (delivered, mut clients) = (Delivered::default(), JoinSet::new());
        clients.spawn(report_failure(recreate(sdk(plan).await?.queues())));
        clients.spawn(report_failure(produce(sdk(plan).await?.queues())));
        clients.spawn(report_failure(consume(
            sdk(plan).await?.queues(),
            Arc::clone(&delivered),
        )));
        Ok(Self { delivered, clients })
    }
}

async fn recreate(queues: Queues) -> anyhow::Result<Infallible> {
    loop {
        let options = QueueOptions::new()
            .partitions(rand::random_range(2..=4))
            .max_length(rand::random_range(1..=8_u64))
            .visibility(2 * SECOND)
            .max_deliveries(1_000);
        // Either may fail during a fault, and the next round makes up for it.
        let _ = queues.force_delete(QUEUE).await;
        let _ = queues.declare_with(QUEUE, &options).await;
        let _ = timeout(3 * SECOND, FAULT_INJECTED.notified()).await;
    }
}

async fn produce(queues: Queues) -> anyhow::Result<Infallible> {
    let mut pacer = Pacer::default();
    let (producer, mut numbers) = (queues.producer(QUEUE), 0_usize..);
    loop {
        for number in numbers.by_ref().take(rand::random_range(1..=4)) {
            let message = Message::new(number.to_string()).with_key((number % KEYS).to_string());
            drop(producer.send(message).await?);
        }
        pacer.pause().await;
    }
}

async fn consume(queues: Queues, delivered: Delivered) -> anyhow::Result<Infallible> {
    loop {
        let mut consumer = queues.consumer(QUEUE, 8);
        while let Ok(delivery) = consumer.next().await {
            let number: usize = str::from_utf8(&delivery.message.data)?.parse()?;
            let of_key = &mut delivered.lock()[number % KEYS];
            let last = of_key.last().copied();
            ensure!(
                !of_key.insert(number) || last < Some(number),
                "message {number} came first after {last:?} of its key"
            );
            tokio::spawn(delivery.ack());
        }
        sleep(100 * MILLISECOND).await;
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
