//! Producers and consumers that speak Amazon SQS's protocol, on a standard queue and a FIFO queue.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::Context as _;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Ledger, VISIBILITY, ledger::MessageName, producer::name_of};
use crate::sqs::{Entry, Sqs};

/// The two queues.
pub(super) const STANDARD: &str = "drill";
pub(super) const FIFO: &str = "drill.fifo";
/// Most entries of a batch.
const MAX_BATCH: u32 = 10;
/// How many groups a producer has.
const GROUPS: u64 = 8;
/// Producers pause while so many messages for each consumer have not been delivered. A batch takes a consumer up to three
/// calls and a producer one, so on a slow machine the backlog would outgrow what can be drained in time.
const MAX_BACKLOG_PER_CONSUMER: u64 = 125;
/// How long a call may take. Less than a lease: a message that comes later may have been overtaken by right.
const PATIENCE: Duration = Duration::from_secs(4);
/// Pause after a failure.
const PAUSE: Duration = Duration::from_millis(50);
/// One call in so many is a consumer's last before it forgets what it has.
const CRASHES: u32 = 300;

pub(super) async fn create(address: SocketAddr) -> anyhow::Result<()> {
    let (mut sqs, seconds) = (Sqs::new(address), VISIBILITY.as_secs().to_string());
    let visibility = ("VisibilityTimeout", seconds.as_str());
    sqs.create(STANDARD, &[visibility]).await?;
    let fifo = [
        visibility,
        ("FifoQueue", "true"),
        ("DeduplicationScope", "messageGroup"),
    ];
    sqs.create(FIFO, &fifo).await
}

/// The group of a message of the FIFO queue.
fn group(name: MessageName) -> String {
    format!("{}/{}", name.producer, name.number % GROUPS)
}

/// A client of one of the queues, which sends each call to any node.
pub(super) struct Client {
    nodes: Vec<Sqs>,
    queue: &'static str,
    ledger: Arc<Ledger>,
    rng: StdRng,
}

impl Client {
    pub(super) fn new(
        nodes: &[SocketAddr],
        queue: &'static str,
        ledger: &Arc<Ledger>,
        rng: &mut StdRng,
    ) -> Self {
        Self {
            nodes: nodes.iter().copied().map(Sqs::new).collect(),
            queue,
            ledger: Arc::clone(ledger),
            rng: StdRng::seed_from_u64(rng.random()),
        }
    }

    fn any(&mut self) -> anyhow::Result<&mut Sqs> {
        let at = self.rng.random_range(0..self.nodes.len().max(1));
        self.nodes.get_mut(at).context("a cluster has nodes")
    }

    /// The ids of the entries that are known to have succeeded.
    async fn batch(&mut self, action: &str, entries: &[Entry]) -> anyhow::Result<Vec<String>> {
        let queue = self.queue;
        let done = timeout(PATIENCE, self.any()?.batch(action, queue, entries)).await;
        let done = done.ok().and_then(Result::ok).unwrap_or_default();
        if done.len() < entries.len() {
            sleep(PAUSE).await;
        }
        Ok(done)
    }

    /// Sends each batch until all of it is acknowledged.
    pub(super) async fn produce(
        mut self,
        consumers: usize,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let (producer, mut numbers) = (self.rng.random(), 1..);
        let served = self.ledger.progress.add_client();
        while !stop.is_cancelled() {
            if self.ledger.backlog() > MAX_BACKLOG_PER_CONSUMER * consumers as u64 {
                sleep(PAUSE).await;
                continue;
            }
            let count = self.rng.random_range(1..=MAX_BATCH) as usize;
            let mut entries = Vec::new();
            for number in numbers.by_ref().take(count) {
                let name = MessageName { producer, number };
                self.ledger.attempt(name);
                entries.push(Entry {
                    id: number.to_string(),
                    message_body: Some(format!("{producer} {number} {}", "x".repeat(200))),
                    message_group_id: (self.queue == FIFO).then(|| group(name)),
                    message_deduplication_id: (self.queue == FIFO).then(|| number.to_string()),
                    ..Entry::default()
                });
            }
            let begun = Instant::now();
            while !entries.is_empty() {
                for id in self.batch("SendMessageBatch", &entries).await? {
                    let number = id.parse()?;
                    self.ledger.acknowledge(MessageName { producer, number });
                    entries.retain(|entry| entry.id != id);
                }
            }
            served.increment();
            self.ledger.waited(begun.elapsed());
        }
        Ok(())
    }

    /// Deletes most of what it receives, makes some visible again, and forgets some while `publishing` goes on.
    pub(super) async fn consume(
        mut self,
        publishing: CancellationToken,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let served = self.ledger.progress.add_client();
        while !stop.is_cancelled() {
            let (queue, most, asked) = (
                self.queue,
                self.rng.random_range(1..=MAX_BATCH),
                Instant::now(),
            );
            let received = timeout(PATIENCE, self.any()?.receive(queue, most, 1)).await;
            let Some(messages) = received
                .ok()
                .and_then(Result::ok)
                .filter(|_| asked.elapsed() < PATIENCE)
            else {
                sleep(PAUSE).await;
                continue;
            };
            let crashes = self.rng.random_ratio(1, CRASHES) && !publishing.is_cancelled();
            let (mut batch, mut again, mut done) = (Vec::new(), Vec::new(), Vec::new());
            for (id, message) in messages.into_iter().enumerate() {
                let name = name_of(message.body.as_bytes());
                let key = name
                    .filter(|_| queue == FIFO)
                    .map(group)
                    .unwrap_or_default();
                self.ledger.deliver_after(
                    &batch,
                    name,
                    &key,
                    VISIBILITY.saturating_sub(asked.elapsed()),
                );
                batch.extend(name);
                served.increment();
                self.ledger.receipt(&message.receipt_handle);
                let mut entry = Entry {
                    id: id.to_string(),
                    receipt_handle: Some(message.receipt_handle),
                    ..Entry::default()
                };
                if crashes {
                    continue;
                }
                if self.rng.random_ratio(1, 20) {
                    self.ledger.ask_again();
                    entry.visibility_timeout = Some(0);
                    again.push((name, key, entry));
                } else {
                    done.push((name, key, entry));
                }
            }
            self.settle("ChangeMessageVisibilityBatch", again).await?;
            self.settle("DeleteMessageBatch", done).await?;
        }
        Ok(())
    }

    async fn settle(
        &mut self,
        action: &str,
        all: Vec<(Option<MessageName>, String, Entry)>,
    ) -> anyhow::Result<()> {
        let mut entries = Vec::new();
        for (name, key, entry) in all {
            if let Some(name) = name {
                self.ledger.settle(name, &key);
            }
            entries.push(entry);
        }
        if !entries.is_empty() {
            self.batch(action, &entries).await?;
        }
        Ok(())
    }
}
