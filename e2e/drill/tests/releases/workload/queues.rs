//! Every kind of write to each queue and topic of a cluster, up to its deletion.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use lockstep_client::{Client, Message, Published, QueueOptions, Queues};
use lockstep_harness::cluster::READY_LIMIT;
use tokio::time::timeout;

/// More than any record has queues or topics.
const PAGE: u32 = 1_000;

pub(super) async fn use_and_delete(client: &Client) -> anyhow::Result<()> {
    let (queues, topics) = (client.queues(), client.topics());
    for topic in topics.list(PAGE, "").await?.items {
        topics.delete(&topic.name).await?;
    }
    let mut all = queues.list(PAGE, "").await?.items;
    ensure!(!all.is_empty());
    let used = all.iter().map(|queue| async {
        let used = timeout(READY_LIMIT, use_queue(&queues, &queue.name)).await;
        let used = used.unwrap_or_else(|elapsed| Err(elapsed.into()));
        used.with_context(|| format!("queue {}", queue.name))
    });
    try_join_all(used).await?;
    // A dead-letter queue cannot be deleted while it is in use.
    all.sort_by_key(|queue| queue.settings.dead_letter_queue.is_none());
    for queue in all {
        queues.delete_if_empty(&queue.name).await?;
    }
    Ok(())
}

async fn use_queue(queues: &Queues, name: &str) -> anyhow::Result<()> {
    // Some are full, and their producer would wait for room.
    queues.purge(name).await?;
    let producer = queues.producer(name);
    producer.publish("purged").await?;
    ensure!(queues.purge_with_in_flight(name).await? > 0);
    queues.purge_dead_letters(name).await?;
    let options = QueueOptions::new().visibility(Duration::from_secs(90));
    queues.change_with(name, &options).await?;

    queues.pause(name).await?;
    let message = Message::new("new").with_key("customer-17").with_id("new");
    ensure!(producer.publish(message.clone()).await? != Published::Duplicate);
    ensure!(producer.publish(message).await? == Published::Duplicate);
    producer.close().await;
    queues.resume(name).await?;

    let mut consumer = queues.consumer(name, 1);
    let delivery = consumer.next().await?;
    ensure!(delivery.message.data == "new", "{:?}", delivery.message);
    delivery.ack().await?;
    consumer.close().await;
    Ok(())
}
