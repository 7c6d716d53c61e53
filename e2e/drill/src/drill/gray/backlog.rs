//! Messages on every shard, which consumers must be able to drain while all volumes are nearly full.

use std::net::SocketAddr;

use futures::future::try_join_all;
use lockstep_client::{Client, Message, QueueSettings, Queues};
use lockstep_harness::{cluster::Cluster, console::say, credentials::client_config, poll::until};
use tokio::time::{Instant, timeout};

use super::{
    front_ends::SqsProbe,
    waits::{GIVE_UP, Waits},
};
use crate::drill::observer::Observer;

/// The queue of a streaming consumer, and that of an SQS client.
const QUEUES: [&str; 2] = ["backlog", "backlog-sqs"];
/// Enough that no partition stays empty.
const MESSAGES_PER_SHARD: u32 = 32;

pub(super) struct Backlog {
    queues: Queues,
    sqs: SocketAddr,
    nodes: usize,
    /// In each queue.
    messages: usize,
}

impl Backlog {
    pub(super) async fn publish(cluster: &Cluster, sqs: SocketAddr) -> anyhow::Result<Self> {
        let client = Client::connect(client_config(cluster.endpoints())).await?;
        let (queues, partitions) = (client.queues(), cluster.options().shards);
        let messages = (partitions * MESSAGES_PER_SHARD) as usize;
        let settings = QueueSettings {
            partitions,
            ..QueueSettings::default()
        };
        for name in QUEUES {
            queues.declare(name, &settings).await?;
            let producer = queues.producer(name);
            let all = (0..messages).map(|nth| Message::new("job").with_key(nth.to_string()));
            try_join_all(all.map(|message| producer.publish(message))).await?;
        }
        Ok(Self {
            queues,
            sqs,
            nodes: cluster.size(),
            messages,
        })
    }

    /// Once every node reports a problem, new consumers connect and empty the queues. Returns how long each took.
    pub(super) async fn drain(&self, observer: &Observer) -> Waits {
        let noticed = until("every node reports a problem", GIVE_UP, || async {
            let current = &observer.observed().current;
            match current.values().filter(|all| !all.is_empty()).count() {
                all if all == self.nodes => Ok(()),
                some => Err(format!("{some} do")),
            }
        });
        // The report names the nodes that did not.
        let _unnoticed = noticed.await;
        let [native, sqs] = QUEUES;
        let native = async {
            let mut consumer = self.queues.consumer(native, 64);
            let mut acks = Vec::new();
            for _ in 0..self.messages {
                acks.push(tokio::spawn(consumer.next().await?.ack()));
            }
            for acked in try_join_all(acks).await? {
                acked?;
            }
            Ok(())
        };
        let sqs = async {
            let (mut client, mut taken) = (SqsProbe::new(self.sqs, sqs.to_owned()), 0);
            while taken < self.messages {
                taken += client.take(10).await?;
            }
            Ok(())
        };
        let (native, sqs) = tokio::join!(timed(native), timed(sqs));
        Waits::from([("queue", native), ("sqs", sqs)])
    }
}

/// A consumer that fails counts as one that gave up.
async fn timed(drain: impl Future<Output = anyhow::Result<()>>) -> std::time::Duration {
    let begin = Instant::now();
    if let Ok(Err(error)) = timeout(GIVE_UP, Box::pin(drain)).await {
        say(format_args!("  a consumer cannot drain: {error:#}"));
        return GIVE_UP;
    }
    begin.elapsed()
}
