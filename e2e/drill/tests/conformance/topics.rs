//! The operations of the suite on topics, and on the queues that subscribe to them.
//!
//! Invariant: as of `operations`.

use anyhow::{Result, bail};
use lockstep_client::{Message, QueueSettings, Subscription};
use serde_json::{Value, json};

use crate::{case::Case, step::Step};

pub(crate) const OPERATIONS: [&str; 10] = [
    "create_topic",
    "delete_topic",
    "create_subscriber",
    "delete_subscriber",
    "subscribe",
    "unsubscribe",
    "subscriptions",
    "publish_to_topic",
    "subscriber_depth",
    "drain_subscriber",
];

pub(crate) async fn carry_out(case: &Case, step: &Step) -> Result<Value> {
    let (topics, queues) = (case.client.topics(), case.client.queues());
    let (topic, queue) = (&case.scope, case.lock_name(&step.name));
    match step.operation.as_str() {
        "create_topic" => topics.create(topic).await?,
        "delete_topic" => topics.delete(topic).await?,
        "create_subscriber" => {
            let settings = QueueSettings {
                partitions: 1,
                max_bytes: (step.max_bytes > 0).then_some(step.max_bytes),
                ..QueueSettings::default()
            };
            queues.create(&queue, &settings).await?;
        }
        "delete_subscriber" => queues.delete(&queue).await?,
        "subscribe" => {
            let mut subscription = Subscription::new(queue);
            subscription.filter.clone_from(&step.headers);
            topics.subscribe(topic, subscription).await?;
        }
        "unsubscribe" => topics.unsubscribe(topic, &queue).await?,
        "subscriptions" => {
            let all = topics.get(topic).await?.subscriptions.into_iter();
            let prefix = case.lock_name("");
            let all = all.map(|one| (one.queue.replacen(&prefix, "", 1), json!(one.filter)));
            return Ok(Value::Object(all.collect()));
        }
        "publish_to_topic" => publish(case, step).await?,
        "subscriber_depth" => return Ok(queues.get(&queue).await?.depth().ready.into()),
        "drain_subscriber" => {
            let (mut consumer, mut values) = (queues.consumer(queue, 1), Vec::new());
            for _ in 0..step.size {
                let delivery = consumer.next().await?;
                values.push(String::from_utf8_lossy(&delivery.message.data).into_owned());
                delivery.ack().await?;
            }
            consumer.close().await;
            return Ok(values.into());
        }
        other => bail!("a topic cannot {other}"),
    }
    Ok(Value::Null)
}

async fn publish(case: &Case, step: &Step) -> Result<()> {
    let (producer, mut sent) = (case.client.topics().producer(&case.scope), Vec::new());
    for value in &step.values {
        let mut message = Message::new(value.clone())
            .with_key(&step.key)
            .with_id(&step.id);
        message.headers.extend(step.headers.clone());
        sent.push(producer.send(message).await?);
    }
    for confirmation in sent {
        confirmation.await?;
    }
    producer.close().await;
    Ok(())
}
