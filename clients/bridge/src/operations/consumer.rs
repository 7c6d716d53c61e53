//! Taking messages, and settling them. A host's worker repeats, `concurrency` times at once: `consumer.receive`, the
//! handler, then `delivery.ack`; or after a failure `delivery.nack` without a delay. It receives only when a handler is
//! free, because a received message fails at its queue's attempt timeout.
//!
//! Invariant: a delivery that is freed unsettled is given back, and that counts as no try.

use std::{sync::Arc, time::Duration};

use lockstep_client::{Client, SettleError};
use tokio::{sync::Mutex, time::timeout};

use super::producer;
use crate::{
    Error, Value,
    arguments::Limit,
    call::{Call, Named, Reply, Started, run},
    table::Object,
    value::map,
};

/// As in the other clients.
const DEFAULT_CONCURRENCY: u32 = 16;

/// None once it is closed.
type Consumer = Mutex<Option<lockstep_client::Consumer>>;
/// None once it is settled.
type Delivery = parking_lot::Mutex<Option<lockstep_client::Delivery>>;

impl Named for Consumer {
    const NAME: &'static str = "consumer";
}

impl Named for Delivery {
    const NAME: &'static str = "delivery";
}

/// `name`, and `concurrency?`: how many unsettled messages it has at most, which it fetches unasked. Makes a consumer,
/// without waiting.
pub(super) fn open(call: &mut Call) -> Started {
    let (client, name) = (call.this::<Client>()?, call.required::<String>("name")?);
    let concurrency = call.optional("concurrency")?.unwrap_or(DEFAULT_CONCURRENCY);
    if !(1..=4_096).contains(&concurrency) {
        return Err(Error::invalid("concurrency must be 1 to 4,096"));
    }
    run(async move {
        let consumer = client.queues().consumer(name, concurrency);
        Ok(Reply::object(Consumer::new(Some(consumer)), ()))
    })
}

/// `timeout?`. Gives null when that is over. Otherwise makes a delivery, and gives `{data, key, id, priority, headers,
/// contentType, partition, sequence, attempts, age, hasAttemptTimeout, origin}`. In a dead-letter queue `origin` is
/// `{queue, reason, attempts, error}`, and else null.
pub(super) fn receive(call: &mut Call) -> Started {
    let (consumer, handle) = (call.this::<Consumer>()?, call.target);
    let limit = call
        .optional("timeout")?
        .and_then(|Limit::<Duration>(it)| it);
    run(async move {
        let next = consumer.wait(async {
            let mut open = consumer.lock().await;
            let open = open.as_mut().ok_or_else(|| Error::closed(Consumer::NAME))?;
            open.next().await.map_err(Error::from)
        });
        let delivery = match limit {
            None => next.await?,
            Some(limit) => match timeout(limit, next).await {
                Ok(delivery) => delivery?,
                Err(_) => return Ok(Reply::from(())),
            },
        };
        Ok(Reply {
            value: describe(&delivery),
            object: Some(Object::new(Delivery::new(Some(delivery)), Some(handle))),
        })
    })
}

fn describe(delivery: &lockstep_client::Delivery) -> Value {
    let message = delivery.message.clone();
    let origin = delivery.origin.clone().map(|origin| {
        map! {
            "queue": origin.queue,
            "reason": origin.reason,
            "attempts": origin.attempts,
            "error": delivery.origin_error(),
        }
    });
    map! {
        "data": message.data,
        "key": message.key,
        "id": message.id,
        "priority": u32::from(message.priority),
        "headers": message.headers,
        "contentType": message.content_type,
        "partition": delivery.partition,
        "sequence": delivery.sequence,
        "attempts": delivery.attempts,
        "age": delivery.age,
        "hasAttemptTimeout": delivery.has_attempt_timeout(),
        "origin": origin,
    }
}

/// `drain?`. Ends all receives, and gives back what was fetched ahead. With `drain` it waits until the host has settled
/// its deliveries, and without it gives those back too. Freeing a consumer instead leaves them leased, and does not wait.
pub(super) fn close(call: &mut Call) -> Started {
    let (consumer, close) = (call.this::<Consumer>()?, call.closer());
    let (table, handle) = (Arc::clone(&call.table), call.target);
    let drains = call.flag("drain")?;
    run(async move {
        close();
        let open = consumer.lock().await.take();
        if !drains {
            table.free_children(handle);
        }
        if let Some(open) = open {
            open.close().await;
        }
        Ok(())
    })
}

/// Waits until it is closed or freed.
pub(super) fn closed(call: &mut Call) -> Started {
    let consumer = call.this::<Consumer>()?;
    run(async move {
        consumer.while_open(std::future::pending::<()>()).await;
        Ok(())
    })
}

/// Gives, without waiting, false if it is settled or another consumer may have it.
pub(super) fn is_leased(call: &mut Call) -> Started {
    let delivery = call.this::<Delivery>();
    let is_leased = delivery.is_ok_and(|it| it.lock().as_ref().is_some_and(|it| it.is_leased()));
    run(async move { Ok(is_leased) })
}

/// Fails when the lease is lost. Gives null when the delivery is settled or given back.
pub(super) fn lost(call: &mut Call) -> Started {
    let delivery = call.this::<Delivery>()?;
    let lost = delivery.lock().as_ref().map(|it| it.lost());
    let lost = lost.ok_or_else(|| Error::closed(Delivery::NAME))?;
    run(async move {
        let lost = delivery.while_open(lost).await;
        lost.map_or(Ok(()), |()| Err(SettleError::LeaseLost.into()))
    })
}

/// `queue`, and a [`producer::message`]. Has `delivery.ack` publish that, and does not wait.
pub(super) fn set_follow_up(call: &mut Call) -> Started {
    let (delivery, queue) = (call.this::<Delivery>()?, call.required::<String>("queue")?);
    let message = producer::message(call)?;
    run(async move {
        let unsettled = delivery.lock();
        let unsettled = unsettled.as_ref();
        let unsettled = unsettled.ok_or_else(|| Error::closed(Delivery::NAME))?;
        Ok(unsettled.set_follow_up(queue, message)?)
    })
}

/// The message is done.
pub(super) fn ack(call: &mut Call) -> Started {
    settle(call, lockstep_client::Delivery::ack)
}

/// `delay?`, `error?`. The try has failed. Without a delay, the next one follows the queue's backoff.
pub(super) fn nack(call: &mut Call) -> Started {
    let error: String = call.optional("error")?.unwrap_or_default();
    match call.optional("delay")? {
        Some(delay) => settle(call, move |it| it.nack_with_error(delay, error)),
        None => settle(call, |it| it.nack_with_backoff(error)),
    }
}

/// `error?`. No try can succeed: the message becomes a dead letter.
pub(super) fn reject(call: &mut Call) -> Started {
    let error: String = call.optional("error")?.unwrap_or_default();
    settle(call, |it| it.reject_with_error(error))
}

/// Ends the handle, and waits until the cluster has confirmed the verdict.
fn settle<F: Future<Output = Result<(), SettleError>> + Send>(
    call: &Call,
    verdict: impl FnOnce(lockstep_client::Delivery) -> F + Send + 'static,
) -> Started {
    let (delivery, close) = (call.this::<Delivery>()?, call.closer());
    run(async move {
        close();
        let unsettled = delivery.lock().take();
        Ok(verdict(unsettled.ok_or_else(|| Error::closed(Delivery::NAME))?).await?)
    })
}
