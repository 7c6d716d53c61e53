//! Lockstep's queues, with the Rust SDK. Every message is on the disks of a majority before it is confirmed.
//!
//! Invariant: the nodes run with their defaults, and so does the queue.

use anyhow::ensure;
use bytes::Bytes;
use lockstep_client::{Client, Message, Producer, Published, QueueSettings};

use super::peer::{Consumer, PREFETCH, Peer, Publisher};
use crate::{counters::Counters, peer::Lockstep, usage::ProcessId};

impl Peer for Lockstep {
    type Publisher = LockstepPublisher;
    type Consumer = LockstepConsumer;

    fn name(&self) -> &'static str {
        "lockstep"
    }

    async fn create(&self, queue: &str, _consumers: usize) -> anyhow::Result<()> {
        let client = self.client().await?;
        let settings = QueueSettings::default();
        client.queues().create(queue, &settings).await?;
        Ok(())
    }

    async fn publisher(&self, queue: &str, _number: usize) -> anyhow::Result<LockstepPublisher> {
        let client = self.client().await?;
        Ok(LockstepPublisher {
            producer: client.queues().producer(queue),
            _client: client,
        })
    }

    async fn consumer(&self, queue: &str, _number: usize) -> anyhow::Result<LockstepConsumer> {
        let client = self.client().await?;
        Ok(LockstepConsumer {
            consumer: client.queues().consumer(queue, PREFETCH),
            _client: client,
        })
    }

    fn servers(&self) -> &[ProcessId] {
        crate::peer::Peer::servers(self)
    }

    async fn counters(&self) -> anyhow::Result<Option<Counters>> {
        crate::peer::Peer::counters(self).await.map(Some)
    }

    fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        crate::peer::Peer::explain(self, error)
    }
}

/// A producer, and its connection.
#[derive(Clone)]
pub struct LockstepPublisher {
    producer: Producer,
    _client: Client,
}

impl Publisher for LockstepPublisher {
    async fn publish(&self, body: Bytes) -> anyhow::Result<()> {
        let published = self.producer.publish(Message::new(body)).await?;
        let is_stored = matches!(published, Published::Stored { .. });
        ensure!(is_stored, "a new message was taken for another");
        Ok(())
    }
}

/// A consumer, and its connection.
pub struct LockstepConsumer {
    consumer: lockstep_client::Consumer,
    _client: Client,
}

impl Consumer for LockstepConsumer {
    async fn next(&mut self) -> anyhow::Result<Bytes> {
        let delivery = self.consumer.next().await?;
        let body = delivery.message.data.clone();
        // Told to the cluster at once; what it says to that is not waited for.
        drop(delivery.ack());
        Ok(body)
    }
}
