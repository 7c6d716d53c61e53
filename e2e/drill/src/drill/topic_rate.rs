//! How fast events reach three queues: through a topic, and by three separate publishes that are sent together.
//!
//! Invariant: both ways take turns on one cluster, and an event counts only once all three queues have it.

use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use futures::future::try_join_all;
use lockstep_client::{Client, Message, Producer, QueueSettings, Subscription};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    credentials::client_config,
    figure::{Figures, quantile},
};
use tokio::time::Instant;

use super::{DrillOptions, Outcome};
use crate::checker::Verdict;

const TOPIC: &str = "events";
const QUEUES: [&str; 3] = ["first", "second", "third"];
const DATA: &[u8] = &[b'x'; 256];
/// How long each way publishes in a cycle.
const TURN: Duration = Duration::from_secs(1);
/// Events that a pipelining client sends before it waits.
const WINDOW: usize = 256;

/// Measures one client that waits for each event, many such clients, and many that pipeline. Each figure is the median
/// over the cycles.
///
/// # Errors
/// If a publish fails, or the queues did not get what was confirmed.
pub async fn topic_rate(options: DrillOptions, cluster: ClusterOptions) -> anyhow::Result<Outcome> {
    let cluster = Cluster::start(cluster.with_shards(options.shards)).await?;
    let client = Client::connect(client_config(cluster.endpoints())).await?;
    let (topics, queues) = (client.topics(), client.queues());
    topics.create(TOPIC).await?;
    for queue in QUEUES {
        queues.create(queue, &QueueSettings::default()).await?;
        topics.subscribe(TOPIC, Subscription::new(queue)).await?;
    }
    let mut figures = Figures::new("drill-topic-rate");
    figures.set("clients", options.clients);
    figures.set("bytes", DATA.len());
    let (many, mut confirmed) = (options.clients, 0);
    for (shape, clients, window) in [
        ("alone", 1, 1),
        ("waiting", many, 1),
        ("pipelined", many, WINDOW),
    ] {
        let (mut through_topic, mut separately) = (Vec::new(), Vec::new());
        for _ in 0..options.cycles {
            let one = (0..clients).map(|_| vec![topics.producer(TOPIC)]);
            through_topic.push(turn(one.collect(), window, &mut confirmed).await?);
            let three = (0..clients).map(|_| QUEUES.map(|queue| queues.producer(queue)).to_vec());
            separately.push(turn(three.collect(), window, &mut confirmed).await?);
            for queue in QUEUES {
                queues.purge(queue).await?;
            }
        }
        let (topic, separate) = (quantile(&through_topic, 0.5), quantile(&separately, 0.5));
        figures.note(&format!("{shape}_topic"), topic, "events/s");
        figures.note(&format!("{shape}_separate"), separate, "events/s");
        figures.note(&format!("{shape}_ratio"), topic / separate, "x");
    }
    for queue in QUEUES {
        let partitions = queues.get(queue).await?.partitions;
        let stored: u64 = partitions.iter().map(|it| it.totals.published).sum();
        ensure!(
            stored == confirmed,
            "{queue} got {stored} of {confirmed} events"
        );
    }
    Ok(Outcome::of_cluster(cluster, figures, Verdict::default()).await)
}

/// Each client sends every event through all its producers. Returns the events a second.
async fn turn(
    clients: Vec<Vec<Producer>>,
    window: usize,
    confirmed: &mut u64,
) -> anyhow::Result<f64> {
    // A producer's first message registers it, which is no part of the rate.
    try_join_all(clients.iter().map(|producers| publish(producers, 1))).await?;
    let began = Instant::now();
    let counts = clients.iter().map(|producers| async move {
        let mut events = 0;
        while began.elapsed() < TURN {
            publish(producers, window).await?;
            events += window as u64;
        }
        anyhow::Ok(events)
    });
    let events: u64 = try_join_all(counts).await?.into_iter().sum();
    let rate = events as f64 / began.elapsed().as_secs_f64();
    *confirmed += events + clients.len() as u64;
    for producer in clients.into_iter().flatten() {
        producer.close().await;
    }
    Ok(rate)
}

async fn publish(producers: &[Producer], events: usize) -> anyhow::Result<()> {
    let mut sent = Vec::with_capacity(events * producers.len());
    for producer in producers.iter().cycle().take(events * producers.len()) {
        sent.push(
            producer
                .send(Message::new(Bytes::from_static(DATA)))
                .await?,
        );
    }
    for confirmation in sent {
        confirmation.await?;
    }
    Ok(())
}
