//! Sending messages to a queue or a topic.
//!
//! Invariant: messages reach the SDK's producer in the order of their calls, also while it has no room.

use lockstep_client::{Client, Message, Published};
use tokio::sync::Mutex;

use crate::{
    Error,
    arguments::Arguments,
    call::{Call, Named, Reply, Started, run},
    value::map,
};

/// The mutex is fair, and is held while a message waits for room.
type Producer = Mutex<lockstep_client::Producer>;

impl Named for Producer {
    const NAME: &'static str = "producer";
}

/// `name`, and `topic?` if that names a topic. Makes a producer, without waiting.
pub(super) fn open(call: &mut Call) -> Started {
    let (client, name) = (call.this::<Client>()?, call.required::<String>("name")?);
    let is_topic = call.flag("topic")?;
    run(async move {
        let producer = match is_topic {
            true => client.topics().producer(name),
            false => client.queues().producer(name),
        };
        Ok(Reply::object(Producer::new(producer), ()))
    })
}

/// `data`, `key?`, `id?`, `priority?`, `delay?`, `ttl?`, `headers?`, `contentType?`.
pub(super) fn message(fields: &mut Arguments) -> Result<Message, Error> {
    Ok(Message {
        data: fields.required("data")?,
        key: fields.optional("key")?.unwrap_or_default(),
        priority: fields.optional("priority")?.unwrap_or_default(),
        delay: fields.optional("delay")?.unwrap_or_default(),
        ttl: fields.optional("ttl")?,
        id: fields.optional("id")?.unwrap_or_default(),
        headers: fields.optional("headers")?.unwrap_or_default(),
        content_type: fields.optional("contentType")?.unwrap_or_default(),
    })
}

/// A [`message`]. Waits until it is stored, and gives `{duplicate, partition, sequence}`. The host puts its span into the
/// header `traceparent`.
pub(super) fn publish(call: &mut Call) -> Started {
    let (producer, message) = (call.this::<Producer>()?, message(call)?);
    run(async move {
        let confirmation = producer.lock().await.send(message).await?;
        Ok(match confirmation.await? {
            Published::Stored {
                partition,
                sequence,
            } => {
                map! {"duplicate": false, "partition": partition, "sequence": sequence}
            }
            Published::Duplicate => map! {"duplicate": true, "partition": 0_u32, "sequence": 0_u32},
        })
    })
}

/// Waits until the producer has had room for all earlier messages: the back pressure for a host that does not wait for
/// confirmations.
pub(super) fn ready(call: &mut Call) -> Started {
    let producer = call.this::<Producer>()?;
    run(async move {
        drop(producer.lock().await);
        Ok(())
    })
}

/// Waits until all earlier messages are answered.
pub(super) fn flush(call: &mut Call) -> Started {
    let producer = call.this::<Producer>()?;
    run(async move {
        let producer = producer.lock().await.clone();
        producer.flush().await;
        Ok(())
    })
}

/// As `producer.flush`, and takes no more messages.
pub(super) fn close(call: &mut Call) -> Started {
    let (producer, close) = (call.this::<Producer>()?, call.closer());
    run(async move {
        close();
        let producer = producer.lock().await.clone();
        producer.close().await;
        Ok(())
    })
}
