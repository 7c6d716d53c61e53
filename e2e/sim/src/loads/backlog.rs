//! SDK producers fill a queue that nobody consumes. In the end each node in turn leads, and all bodies are read.
//!
//! Checks: every replica has each confirmed message once, intact, and in its key's order.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use anyhow::{Context as _, ensure};
use lockstep_client::{Client, Message, Producer, QueueOptions};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{Load, Pacer, Verdict, calls::peek_all, sdk};
use crate::{
    admin::{Admin, eventually},
    cluster::hosts,
    plan::Plan,
};

const QUEUE: &str = "backlog";
const PARTITIONS: u32 = 2;
const PRODUCERS: usize = 3;

/// The numbers of each producer's messages.
type Numbers = [BTreeSet<usize>; PRODUCERS];

pub struct Backlog {
    client: Client,
    confirmed: Arc<Mutex<Numbers>>,
    stop: CancellationToken,
    producers: JoinSet<anyhow::Result<()>>,
}

/// Some are so large that the storage reads them without the rest of their entry.
fn message(producer: usize, number: usize) -> Message {
    let repeats = if number.is_multiple_of(16) { 2_000 } else { 10 };
    Message::new(format!("{producer} {number} ").repeat(repeats))
        .with_key(format!("{producer}/{}", number % 4))
}

async fn produce(
    id: usize,
    producer: Producer,
    confirmed: Arc<Mutex<Numbers>>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let (mut confirmations, mut pacer) = (JoinSet::new(), Pacer::default());
    for number in (0..).take_while(|_| !stop.is_cancelled()) {
        let (confirmation, confirmed) = (
            producer.send(message(id, number)).await?,
            Arc::clone(&confirmed),
        );
        confirmations.spawn(async move {
            confirmation.await.is_ok() && confirmed.lock()[id].insert(number)
        });
        pacer.pause().await;
    }
    confirmations.join_all().await;
    Ok(())
}

impl Backlog {
    pub async fn start(plan: &Plan) -> anyhow::Result<Self> {
        let client = sdk(plan).await?;
        client
            .queues()
            .declare_with(QUEUE, &QueueOptions::new().partitions(PARTITIONS))
            .await?;
        let (confirmed, stop, mut producers) =
            (Arc::default(), CancellationToken::new(), JoinSet::new());
        for id in 0..PRODUCERS {
            let producer = sdk(plan).await?.queues().producer(QUEUE);
            producers.spawn(produce(id, producer, Arc::clone(&confirmed), stop.clone()));
        }
        Ok(Self {
            client,
            confirmed,
            stop,
            producers,
        })
    }

    fn check(&self, stored: &[Message]) -> anyhow::Result<()> {
        let (mut missing, mut last_of_key) = (self.confirmed.lock().clone(), BTreeMap::new());
        for found in stored {
            let mut words = str::from_utf8(&found.data)?.split(' ').flat_map(str::parse);
            let (producer, number) = words
                .next()
                .zip(words.next())
                .context("a body that nobody has sent")?;
            let (sent, key) = (message(producer, number), &found.key);
            ensure!(
                sent.data == found.data && sent.key == *key,
                "message {number} of key {key} has changed"
            );
            let last = last_of_key.insert(key, number);
            ensure!(
                last < Some(number),
                "message {number} of key {key} comes after {last:?}"
            );
            missing[producer].remove(&number);
        }
        ensure!(
            missing.iter().all(BTreeSet::is_empty),
            "confirmed messages are missing: {missing:?}"
        );
        Ok(())
    }
}

impl Load for Backlog {
    fn progress(&self) -> Vec<u64> {
        self.confirmed
            .lock()
            .iter()
            .map(|numbers| numbers.len() as u64)
            .collect()
    }

    fn finish(mut self: Box<Self>, nodes: usize) -> Verdict {
        Box::pin(async move {
            self.stop.cancel();
            while let Some(ended) = self.producers.join_next().await {
                ended??;
            }
            for host in hosts(nodes) {
                let read = async || {
                    Admin::at(host).take_leadership().await?;
                    peek_all(&self.client, QUEUE, PARTITIONS).await
                };
                let stored =
                    eventually(&format!("{host} leads and reads all bodies"), read).await?;
                self.check(&stored).context(host)?;
            }
            Ok(Vec::new())
        })
    }
}
