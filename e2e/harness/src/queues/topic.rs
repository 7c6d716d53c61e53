//! A load on a topic: producers of the SDK, and three subscriptions, each with its own consumers and ledger.
//!
//! Invariant: a message is noted in the ledger of exactly the subscriptions that it matches. So each is judged as a queue
//! of its own: a missing copy is lost, and one that a filter should have stopped is unexpected.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use lockstep_client::{Client, Message, Producer, QueueSettings, Subscription};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    Ledger, Nodes, QueueLoad, Summary, VISIBILITY, consumer::Consumer, ledger::MessageName,
};
use crate::{
    credentials::client_config,
    progress::{ClientProgress, ServedCounter},
};

const TOPIC: &str = "drill";
/// Each queue, its partitions, and whether it gets only the messages with [`HEADER`].
const SUBSCRIPTIONS: [(&str, u32, bool); 3] = [
    ("wide", 4, false),
    ("narrow", 1, false),
    ("filtered", 3, true),
];
/// Two messages in three have it.
const HEADER: (&str, &str) = ("wanted", "yes");
/// Most messages of a batch.
const MAX_BATCH: u64 = 16;
/// How many keys a producer has; about half of its messages have one.
const KEYS: u64 = 8;
/// Producers pause while a queue is so many messages behind, so that a long drill can still be drained.
const MAX_BACKLOG: u64 = 5_000;
const PAUSE: Duration = Duration::from_millis(50);

/// See the module.
pub struct TopicLoad {
    /// Each producer's confirmed batches.
    pub progress: ClientProgress,
    client: Client,
    subscriptions: Vec<QueueLoad>,
    publishing: CancellationToken,
    producers: JoinSet<anyhow::Result<()>>,
}

impl TopicLoad {
    /// Makes the topic, its queues and the clients: a quarter produce, and a quarter consume each queue.
    ///
    /// # Errors
    /// If the topic or a queue cannot be made.
    pub async fn start(endpoints: &[String], clients: usize, seed: u64) -> anyhow::Result<Self> {
        let client = Client::connect(client_config(endpoints.to_vec())).await?;
        let (topics, mut rng) = (client.topics(), StdRng::seed_from_u64(seed));
        let (each, publishing) = (clients.div_ceil(4).max(1), CancellationToken::new());
        topics.create(TOPIC).await?;
        let (mut subscriptions, mut ledgers) = (Vec::new(), Vec::new());
        for (queue, partitions, is_filtered) in SUBSCRIPTIONS {
            let settings = QueueSettings {
                partitions,
                visibility: VISIBILITY,
                max_deliveries: 1_000,
                ..QueueSettings::default()
            };
            client.queues().create(queue, &settings).await?;
            let mut subscription = Subscription::new(queue);
            if is_filtered {
                subscription = subscription.with_header(HEADER.0, HEADER.1);
            }
            topics.subscribe(TOPIC, subscription).await?;
            let load = consume(Nodes::new(endpoints, queue)?, each, &publishing, &mut rng);
            ledgers.push((Arc::clone(&load.ledger), is_filtered));
            subscriptions.push(load);
        }
        let mut producers = JoinSet::new();
        let progress = ClientProgress::default();
        for _ in 0..each {
            let publisher = Publisher {
                id: rng.random(),
                producer: topics.producer(TOPIC),
                served: progress.add_client(),
                ledgers: ledgers.clone(),
            };
            producers.spawn(publisher.run(rng.random(), publishing.clone()));
        }
        Ok(Self {
            progress,
            client,
            subscriptions,
            publishing,
            producers,
        })
    }

    /// The load on each subscription's queue.
    #[must_use]
    pub fn subscriptions(&self) -> &[QueueLoad] {
        &self.subscriptions
    }

    /// Stops the producers, waits until the queues are empty, and sums up over all of them.
    ///
    /// # Errors
    /// If a client failed in a way that it should not.
    pub async fn finish(mut self) -> anyhow::Result<Summary> {
        self.publishing.cancel();
        while let Some(ended) = self.producers.join_next().await {
            ended??;
        }
        let summaries = try_join_all(self.subscriptions.into_iter().map(QueueLoad::finish)).await?;
        let mut sum = Summary::default();
        for (mut one, (queue, ..)) in summaries.into_iter().zip(SUBSCRIPTIONS) {
            ensure!(one.acknowledged > 0, "nothing was published to {queue}");
            // Consumers see a message again for many reasons, so only the queue can tell that it was stored twice.
            let stored = self.client.queues().get(queue).await?.partitions;
            let stored: u64 = stored.iter().map(|it| it.totals.published).sum();
            if stored != one.acknowledged {
                let confirmed = one.acknowledged;
                one.violations.push(format!(
                    "{stored} messages were stored, and {confirmed} confirmed"
                ));
                one.violation_count += 1;
            }
            sum.acknowledged += one.acknowledged;
            sum.lost += one.lost;
            sum.out_of_order += one.out_of_order;
            sum.again += one.again;
            sum.asked_again += one.asked_again;
            sum.unexpected += one.unexpected;
            sum.longest_stall = sum.longest_stall.max(one.longest_stall);
            sum.violation_count += one.violation_count;
            let violations = one.violations.iter();
            sum.violations
                .extend(violations.map(|what| format!("{queue}: {what}")));
        }
        Ok(sum)
    }
}

/// A load on a queue that has consumers only.
fn consume(
    nodes: Nodes,
    consumers: usize,
    publishing: &CancellationToken,
    rng: &mut StdRng,
) -> QueueLoad {
    let mut load = QueueLoad {
        ledger: Arc::default(),
        nodes,
        publishing: publishing.clone(),
        consuming: CancellationToken::new(),
        producers: JoinSet::new(),
        consumers: JoinSet::new(),
        rng: StdRng::seed_from_u64(rng.random()),
    };
    for _ in 0..consumers {
        let consumer = Consumer::new(&load.nodes, &load.ledger, publishing, &mut load.rng);
        load.consumers.spawn(consumer.run(load.consuming.clone()));
    }
    load
}

/// Sends batches, and waits for each. Surviving faults is the SDK's job.
struct Publisher {
    id: u64,
    producer: Producer,
    served: ServedCounter,
    /// Each with whether its subscription has the filter.
    ledgers: Vec<(Arc<Ledger>, bool)>,
}

impl Publisher {
    async fn run(self, seed: u64, stop: CancellationToken) -> anyhow::Result<()> {
        let (mut rng, mut next) = (StdRng::seed_from_u64(seed), 1);
        while !stop.is_cancelled() {
            if self
                .ledgers
                .iter()
                .any(|(it, _)| it.backlog() > MAX_BACKLOG)
            {
                sleep(PAUSE).await;
                continue;
            }
            let (batch, begun) = (next..next + rng.random_range(1..=MAX_BATCH), Instant::now());
            next = batch.end;
            let mut sent = Vec::new();
            for number in batch {
                self.note(number, Ledger::attempt);
                sent.push((number, self.producer.send(self.message(number)).await?));
            }
            for (number, confirmation) in sent {
                confirmation.await.context("a message was not confirmed")?;
                self.note(number, Ledger::acknowledge);
            }
            self.served.increment();
            for (ledger, _) in &self.ledgers {
                ledger.waited(begun.elapsed());
            }
        }
        self.producer.close().await;
        Ok(())
    }

    /// Notes something in the ledger of each subscription that gets this message.
    fn note(&self, number: u64, what: fn(&Ledger, MessageName)) {
        let producer = self.id;
        for (ledger, is_filtered) in &self.ledgers {
            if !is_filtered || has_header(number) {
                what(ledger, MessageName { producer, number });
            }
        }
    }

    fn message(&self, number: u64) -> Message {
        let mut message = Message::new(format!("{} {number} {}", self.id, "x".repeat(200)));
        let key = number % (2 * KEYS);
        if key < KEYS {
            message.key = format!("{}/{key}", self.id);
        }
        if has_header(number) {
            message
                .headers
                .insert(HEADER.0.to_owned(), HEADER.1.to_owned());
        }
        message
    }
}

const fn has_header(number: u64) -> bool {
    !number.is_multiple_of(3)
}
