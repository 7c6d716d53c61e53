//! A producer that sends each batch until it is acknowledged, by whichever node answers.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use lockstep_proto::queue::v1::{self as pb, publish_result::Result as Told};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Ledger, Nodes, ledger::MessageName};

/// Most messages of a batch.
const MAX_BATCH: u64 = 16;
/// How many keys a producer has; about half of its messages have one.
const KEYS: u64 = 8;
/// Producers pause while so many messages have not been delivered, so that a long drill can still be drained.
const MAX_BACKLOG: u64 = 5_000;
/// How long an answer may take before another node is asked.
const PATIENCE: Duration = Duration::from_secs(8);
/// Pause after a failure.
const PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Producer {
    id: u64,
    nodes: Nodes,
    ledger: Arc<Ledger>,
    rng: StdRng,
    next: u64,
    /// Longest pause after a batch.
    pub(super) think: Duration,
}

impl Producer {
    pub(super) fn new(nodes: &Nodes, ledger: &Arc<Ledger>, rng: &mut StdRng) -> Self {
        Self {
            id: rng.random::<u64>().max(1),
            nodes: nodes.clone(),
            ledger: Arc::clone(ledger),
            rng: StdRng::seed_from_u64(rng.random()),
            next: 1,
            think: Duration::ZERO,
        }
    }

    pub(super) async fn run(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        let served = self.ledger.progress.add_client();
        while !stop.is_cancelled() {
            if self.ledger.backlog() > MAX_BACKLOG {
                sleep(PAUSE).await;
                continue;
            }
            let count = self.rng.random_range(1..=MAX_BATCH);
            let batch: Vec<_> = (self.next..self.next + count).collect();
            self.next += count;
            let begun = Instant::now();
            self.send(batch).await?;
            served.increment();
            self.ledger.waited(begun.elapsed());
            if !self.think.is_zero() {
                sleep(self.rng.random_range(Duration::ZERO..self.think)).await;
            }
        }
        Ok(())
    }

    /// Sends messages until all are acknowledged: the same numbers, so that none is stored twice.
    async fn send(&mut self, mut batch: Vec<u64>) -> anyhow::Result<()> {
        let answered_below = batch.first().copied().unwrap_or(self.next);
        for number in &batch {
            self.ledger.attempt(self.name(*number));
        }
        while !batch.is_empty() {
            let request = pb::PublishRequest {
                queue: self.nodes.queue.clone(),
                messages: batch.iter().map(|number| self.message(*number)).collect(),
                producer_id: self.id,
                answered_below,
            };
            let mut client = self.nodes.any(&mut self.rng)?;
            let Ok(Ok(answer)) = timeout(PATIENCE, client.publish(request)).await else {
                sleep(PAUSE).await;
                continue;
            };
            let results = answer.into_inner().results;
            let mut results = results.into_iter().map(|one| one.result);
            batch.retain(|number| match results.next().flatten() {
                Some(Told::Stored(_) | Told::Duplicate(_)) => {
                    self.ledger.acknowledge(self.name(*number));
                    false
                }
                Some(Told::Failure(_)) | None => true,
            });
        }
        Ok(())
    }

    const fn name(&self, number: u64) -> MessageName {
        MessageName {
            producer: self.id,
            number,
        }
    }

    fn message(&self, number: u64) -> pb::Message {
        let key = number % (2 * KEYS);
        let key = if key < KEYS {
            format!("{}/{key}", self.id)
        } else {
            String::new()
        };
        pb::Message {
            data: Bytes::from(format!("{} {number} {}", self.id, "x".repeat(200))),
            key,
            number,
            ..pb::Message::default()
        }
    }
}

/// Which message the data is of.
pub(super) fn name_of(data: &[u8]) -> Option<MessageName> {
    let text = std::str::from_utf8(data).ok()?;
    let mut words = text.split(' ');
    Some(MessageName {
        producer: words.next()?.parse().ok()?,
        number: words.next()?.parse().ok()?,
    })
}
