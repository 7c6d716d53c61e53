//! The operations of the suite on the case's queue.
//!
//! Invariant: as of `operations`.

use std::{
    future,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use lockstep_client::{Message, QueueOptions};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{sync::Notify, task::JoinSet};

use crate::{
    case::{Case, Made},
    step::Step,
};

pub(crate) const OPERATIONS: &[&str] = &[
    "create_queue",
    "delete_queue",
    "redrive",
    "cancel_delayed",
    "deliverable",
    "publish",
    "publish_all",
    "publish_and_close",
    "work",
    "consumer",
    "depth",
];

pub(crate) async fn carry_out(case: &Case, step: &Step) -> Result<Value> {
    let queues = case.client.queues();
    match step.operation.as_str() {
        "create_queue" => _ = queues.create_with(&case.scope, &options(step)).await?,
        "delete_queue" => queues.delete(&case.scope).await?,
        "redrive" => _ = queues.redrive(&case.scope).await?,
        "cancel_delayed" => return Ok(queues.cancel_delayed(&case.scope, &step.id).await?.into()),
        "deliverable" => return Ok(queues.describe(&case.scope).await?.deliverable.into()),
        "publish_all" | "publish_and_close" => return on_producer(case, step).await,
        "work" => return work(case, step).await,
        "publish" => {
            let message = Message::new(step.value.clone())
                .with_key(&step.key)
                .with_id(&step.id)
                .with_priority(step.priority)
                .with_delay(Duration::from_millis(step.delay_ms));
            case.producer.publish(message).await?;
        }
        "consumer" => {
            let consumer = queues.consumer(&case.scope, step.size);
            case.keep(&step.label, Made::Consumer(consumer));
        }
        "depth" => {
            let depth = queues.get(&case.scope).await?.depth();
            return Ok(json!({
                "ready": depth.ready,
                "delayed": depth.delayed,
                "in_flight": depth.in_flight,
                "dead": depth.dead,
            }));
        }
        other => bail!("a queue cannot {other}"),
    }
    Ok(Value::Null)
}

fn options(step: &Step) -> QueueOptions {
    let options = QueueOptions::new()
        .partitions(1)
        .max_bytes((step.max_bytes > 0).then_some(step.max_bytes))
        .single_active_consumer(step.single_active)
        .min_backoff(step.min_backoff_ms.map(Duration::from_millis))
        .max_backoff(step.max_backoff_ms.map(Duration::from_millis))
        .attempt_timeout(step.attempt_timeout_ms.map(Duration::from_millis))
        .dead_letters_block_key(step.dead_letters_block_key)
        .deletion_protection(step.deletion_protection);
    match step.max_deliveries {
        Some(count) => options.max_deliveries(count),
        None => options,
    }
}

async fn on_producer(case: &Case, step: &Step) -> Result<Value> {
    if step.operation == "publish_all" {
        let mut sent = Vec::new();
        for value in &step.values {
            let message = Message::new(value.clone()).with_key(&step.key);
            sent.push(case.producer.send(message).await?);
        }
        for confirmation in sent {
            confirmation.await?;
        }
        return Ok(Value::Null);
    }
    let mut all = JoinSet::new();
    for _ in 0..step.size {
        let producer = case.client.queues().producer(&case.scope);
        let value = step.value.clone();
        all.spawn(async move {
            let published = producer.publish(value).await;
            producer.close().await;
            published
        });
    }
    for published in all.join_all().await {
        published?;
    }
    Ok(Value::Null)
}

/// Whether the worker's tries took as long as the step says.
async fn work(case: &Case, step: &Step) -> Result<Value> {
    let (tries, succeeded) = (Mutex::new(Vec::new()), Notify::new());
    let failures = usize::try_from(step.size)?;
    let handle = |_| {
        let mut tries = tries.lock();
        tries.push(Instant::now());
        if tries.len() <= failures {
            return future::ready(Err("not yet"));
        }
        succeeded.notify_one();
        future::ready(Ok(()))
    };
    let consumer = case.client.queues().consumer(&case.scope, 1);
    consumer.run(succeeded.notified(), handle).await?;
    let tries = tries.into_inner();
    let (first, last) = tries.first().zip(tries.last()).context("no try")?;
    Ok((last.duration_since(*first) >= Duration::from_millis(step.delay_ms)).into())
}
