//! So many messages of one size through one queue, as fast as they go.
//!
//! Invariant: all that was confirmed comes out, or consuming fails.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use bytes::Bytes;
use lockstep_client::{Client, ClientConfig, Message, QueueSettings};
use lockstep_harness::cluster::Cluster;
use parking_lot::Mutex;
use rand::Rng as _;
use tokio::{task::JoinSet, time::timeout};

/// Who publish: enough for every partition to have some.
const PRODUCERS: u64 = 16;
/// Messages of a producer that wait for their confirms.
const AHEAD: usize = 16_384;
/// Who consume.
const CONSUMERS: usize = 8;
/// Bytes of messages that each has at a time, and how many messages at most and at least.
const CREDIT_BYTES: usize = 16 << 20;
const MOST_CREDIT: usize = 1_000;
const LEAST_CREDIT: usize = 16;
/// Rates are told apart for so many parts of the messages.
const PARTS: u64 = 10;
/// Random bytes, of which each message is a piece, so that compression gains next to nothing.
const NOISE_BYTES: usize = 4 << 20;
/// How far apart these pieces begin: odd, so that it takes long until they repeat.
const NOISE_STEP: usize = 100_003;
/// Nothing comes for so long: something is lost.
const SILENCE: Duration = Duration::from_secs(60);

/// See the module.
pub struct Bulk {
    endpoints: Vec<String>,
    queue: String,
    messages: u64,
    bytes: usize,
    noise: Bytes,
}

impl Bulk {
    /// Of this many messages, or a few more, with so many bytes each.
    #[must_use]
    pub fn new(cluster: &Cluster, queue: &str, messages: u64, bytes: usize) -> Self {
        let mut noise = vec![0; NOISE_BYTES + bytes];
        rand::rng().fill_bytes(&mut noise);
        Self {
            endpoints: cluster.endpoints(),
            queue: queue.to_owned(),
            // The same number from each producer.
            messages: messages.next_multiple_of(PRODUCERS * PARTS),
            bytes,
            noise: noise.into(),
        }
    }

    /// How many messages.
    #[must_use]
    pub const fn messages(&self) -> u64 {
        self.messages
    }

    /// All their bytes.
    #[must_use]
    pub fn payload(&self) -> f64 {
        self.messages as f64 * self.bytes as f64
    }

    async fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::connect(ClientConfig::new(self.endpoints.clone())).await?)
    }

    /// Creates the queue.
    ///
    /// # Errors
    /// If it is there, or the cluster refuses it.
    pub async fn create(&self, settings: &QueueSettings) -> anyhow::Result<()> {
        let client = self.client().await?;
        client.queues().create(&self.queue, settings).await?;
        Ok(())
    }

    /// Publishes all, and waits until they are confirmed.
    ///
    /// # Errors
    /// If one is refused.
    pub async fn publish(&self) -> anyhow::Result<Arc<Progress>> {
        let progress = Progress::new(self.messages);
        let mut publishing = JoinSet::new();
        let (each, bytes) = (self.messages / PRODUCERS, self.bytes);
        for first in 0..PRODUCERS as usize {
            let (client, queue) = (self.client().await?, self.queue.clone());
            let noise = self.noise.clone();
            let progress = Arc::clone(&progress);
            publishing.spawn(async move {
                let producer = client.queues().producer(&queue);
                let mut waiting = VecDeque::with_capacity(AHEAD);
                for number in 0..each as usize {
                    if waiting.len() == AHEAD
                        && let Some(first) = waiting.pop_front()
                    {
                        confirmed(first, &progress).await?;
                    }
                    let at = (first + number * PRODUCERS as usize) * NOISE_STEP % NOISE_BYTES;
                    let message = Message::new(noise.slice(at..at + bytes));
                    waiting.push_back(producer.send(message).await?);
                }
                for rest in waiting {
                    confirmed(rest, &progress).await?;
                }
                anyhow::Ok(())
            });
        }
        while let Some(ended) = publishing.join_next().await {
            ended.context("a producer panicked")??;
        }
        Ok(progress)
    }

    /// Consumes all.
    ///
    /// # Errors
    /// If some do not come.
    pub async fn consume(&self) -> anyhow::Result<Arc<Progress>> {
        let progress = Progress::new(self.messages);
        let mut consuming = JoinSet::new();
        let (messages, bytes) = (self.messages, self.bytes);
        let credit = (CREDIT_BYTES / bytes.max(1)).clamp(LEAST_CREDIT, MOST_CREDIT);
        let credit = u32::try_from(credit)?;
        for _ in 0..CONSUMERS {
            let (client, queue) = (self.client().await?, self.queue.clone());
            let progress = Arc::clone(&progress);
            consuming.spawn(async move {
                let mut consumer = client.queues().consumer(&queue, credit);
                loop {
                    let next = timeout(SILENCE, consumer.next()).await;
                    let delivery = next.with_context(|| {
                        let done = progress.done.load(Ordering::Relaxed);
                        format!("{done} of {messages} messages came, and no more")
                    })??;
                    ensure!(delivery.message.data.len() == bytes, "another message");
                    drop(delivery.ack());
                    if progress.step() {
                        return anyhow::Ok(());
                    }
                }
            });
        }
        // The first to end has seen the last message.
        let ended = consuming.join_next().await.context("there are consumers")?;
        ended.context("a consumer panicked")??;
        consuming.shutdown().await;
        Ok(progress)
    }
}

async fn confirmed(
    confirmation: lockstep_client::Confirmation,
    progress: &Progress,
) -> anyhow::Result<()> {
    confirmation.await?;
    progress.step();
    Ok(())
}

/// When each part of the messages was done.
pub struct Progress {
    total: u64,
    done: AtomicU64,
    began: Instant,
    parts: Mutex<Vec<Duration>>,
}

impl Progress {
    fn new(total: u64) -> Arc<Self> {
        Arc::new(Self {
            total,
            done: AtomicU64::new(0),
            began: Instant::now(),
            parts: Mutex::default(),
        })
    }

    /// One more is done. True if it was the last.
    fn step(&self) -> bool {
        let done = self.done.fetch_add(1, Ordering::Relaxed) + 1;
        if done.is_multiple_of(self.total / PARTS) {
            self.parts.lock().push(self.began.elapsed());
        }
        done >= self.total
    }

    /// Messages a second in each part.
    #[must_use]
    pub fn rates(&self) -> Vec<f64> {
        let parts = self.parts.lock();
        let before = std::iter::once(Duration::ZERO).chain(parts.iter().copied());
        let spans = parts.iter().zip(before).map(|(end, begin)| *end - begin);
        let part = (self.total / PARTS) as f64;
        spans.map(|span| part / span.as_secs_f64()).collect()
    }
}
