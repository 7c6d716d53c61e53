//! Publishing to a topic: one ordinary publish for each subscription, with the same numbers and ids.
//!
//! Invariants: the subscriptions are read linearizably after the request has come, so none is missed that was confirmed
//! before. A suspended one gets nothing, now or later.
//! A message is confirmed once all its queues have it. Nothing is remembered here: after a crash the producer
//! sends it again, and each queue recognizes what it has.

use futures::{StreamExt as _, stream};
use lockstep_model::{
    queue::id::{ProducerId, ProducerSequence, QueueName},
    topic::Filter,
};
use lockstep_proto::queue::v1::{self as pb, publish_result::Result as Told};
use tonic::Code;

use super::{Incoming, Producer, Publisher, check, failure, read, span_of};
use crate::{
    auth::Authorizer,
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    service::queues::{
        convert,
        definitions::Definitions,
        topics::{self, suspension::SubscriptionCheck},
    },
};

/// Subscriptions that one request writes to at a time. They share its bodies, but each makes log entries of its own.
const AT_ONCE: usize = 16;

/// A producer's id in a topic's queues, where its numbers for another topic must not count. 0 stays: no producer.
fn scoped(topic: &str, producer: u64) -> u64 {
    if producer == 0 {
        return 0;
    }
    xxhash_rust::xxh3::xxh3_64_with_seed(topic.as_bytes(), producer).max(1)
}

impl Publisher {
    /// Stores messages in the queues that subscribe to a topic, and says of each what became of it.
    ///
    /// # Errors
    /// If the request is malformed, or the topic cannot be read. Nothing is stored then.
    pub async fn publish_to_topic(
        &self,
        router: &Router,
        authorizer: &Authorizer,
        queues: &Definitions,
        request: pb::PublishToTopicRequest,
    ) -> Result<pb::PublishResponse, Fault> {
        let name = convert::name("topic", &request.topic)?;
        let all = pb::PublishRequest {
            queue: String::new(),
            messages: request.messages,
            producer_id: scoped(&request.topic, request.producer_id),
            answered_below: request.answered_below,
        };
        check(&all)?;
        // The request is checked as a whole, whatever the filters let pass.
        let packed = read(all.messages.clone(), producer_of(&all))?;
        let refused = packed.iter().map(|one| one.undeliverable().map(failure));
        let mut results: Vec<_> = refused.map(|it| it.map(Told::Failure)).collect();
        let topic = topics::look_up(router, name).await?;
        let judge = SubscriptionCheck::of(router, authorizer, std::slice::from_ref(&topic)).await?;
        let shares = topic.subscriptions.iter();
        let shares = shares
            .filter(|(queue, _)| !judge.suspends(&topic, queue))
            .map(|(queue, filter)| (queue.clone(), matching(&all, &results, filter)));
        let shares: Vec<_> = shares.filter(|(_, places)| !places.is_empty()).collect();
        let all = (&all, packed.as_slice());
        let mut copies = stream::iter(shares)
            .map(|(queue, places)| async move {
                let told = self.copy(router, queues, all, &queue, &places).await;
                (places, told)
            })
            .buffer_unordered(AT_ONCE);
        while let Some((places, told)) = copies.next().await {
            for (place, told) in places.into_iter().zip(told) {
                if let Some(known) = results.get_mut(place)
                    && known.as_ref().is_none_or(|known| rank(known) < rank(&told))
                {
                    *known = Some(told);
                }
            }
        }
        let results = results.into_iter().map(|told| pb::PublishResult {
            result: Some(told.unwrap_or_else(stored)),
        });
        Ok(pb::PublishResponse {
            results: results.collect(),
        })
    }

    /// Has every queue of a topic forget a producer.
    ///
    /// # Errors
    /// If there is no such topic, or a shard does not answer.
    pub async fn close_in_topic(
        &self,
        router: &Router,
        queues: &Definitions,
        request: pb::CloseTopicProducerRequest,
    ) -> Result<(), Fault> {
        let producer = scoped(&request.topic, request.producer_id);
        if producer == 0 {
            return Err(Fault::invalid("producer_id", "must not be 0"));
        }
        let topic = topics::look_up(router, convert::name("topic", &request.topic)?).await?;
        let closing = stream::iter(topic.subscriptions.into_keys()).map(|name| async move {
            let queue = queues.find(router, &name).await?;
            self.close(router, &queue, producer).await
        });
        let closed: Vec<Result<(), Fault>> = closing.buffer_unordered(AT_ONCE).collect().await;
        closed.into_iter().collect()
    }

    /// Publishes the messages at these places to one queue; a result for each.
    async fn copy(
        &self,
        router: &Router,
        queues: &Definitions,
        (all, packed): (&pb::PublishRequest, &[Incoming]),
        queue: &QueueName,
        places: &[usize],
    ) -> Vec<Told> {
        let span = span_of(queue, places.iter().filter_map(|at| all.messages.get(*at)));
        let (producer, share) = (producer_of(all), share_of(packed, places));
        match self
            .publish_all(router, queues, queue, producer, share, span)
            .await
        {
            Ok(published) => {
                let results = published.results.into_iter();
                results.map(|one| of_queue(one.result, queue)).collect()
            }
            Err(fault) => vec![of_queue(Some(Told::Failure(failure(fault))), queue); places.len()],
        }
    }
}

/// The messages at these places, as a request of their own.
fn share_of(packed: &[Incoming], places: &[usize]) -> Vec<Incoming> {
    let chosen = places.iter().filter_map(|place| packed.get(*place));
    let renumbered = chosen.enumerate().map(|(place, one)| Incoming {
        place,
        ..one.clone()
    });
    renumbered.collect()
}

fn producer_of(all: &pb::PublishRequest) -> Option<Producer<'static>> {
    (all.producer_id != 0).then_some(Producer {
        id: ProducerId(all.producer_id),
        answered_below: ProducerSequence(all.answered_below),
        place: None,
    })
}

/// The places of the messages that have no result yet and pass a filter.
fn matching(all: &pb::PublishRequest, results: &[Option<Told>], filter: &Filter) -> Vec<usize> {
    let messages = all.messages.iter().zip(results).enumerate();
    let passing = messages.filter(|(_, (message, result))| {
        result.is_none() && filter.matches(|name| message.headers.get(name))
    });
    passing.map(|(place, _)| place).collect()
}

/// A message of a topic has no one place.
fn stored() -> Told {
    Told::Stored(pb::Stored::default())
}

/// What one queue's result means to the topic's publisher.
fn of_queue(told: Option<Told>, queue: &QueueName) -> Told {
    let mut refusal = match told {
        Some(Told::Stored(_)) => return stored(),
        Some(Told::Duplicate(_)) => return Told::Duplicate(pb::Duplicate::default()),
        Some(Told::Failure(refusal)) if refusal.code != i32::from(Code::NotFound) => refusal,
        // The next try reads the topic again, which no longer has this subscription.
        Some(Told::Failure(_)) => failure(Fault::unavailable(
            Reason::QueueBeingDeleted,
            "the queue was just deleted: try again",
        )),
        None => failure(Fault::unavailable(Reason::QueueNotReady, "try again")),
    };
    refusal.message = format!("subscription {queue}: {}", refusal.message);
    let name = queue.as_str().to_owned();
    refusal.metadata.insert("subscription".to_owned(), name);
    Told::Failure(refusal)
}

/// The highest of a message's results is reported. A refusal that may pass outranks a final one, so the producer goes on
/// until every queue that can take the message has it.
fn rank(told: &Told) -> u8 {
    match told {
        Told::Duplicate(_) => 0,
        Told::Stored(_) => 1,
        Told::Failure(refusal) if refusal.code == i32::from(Code::Unknown) => 4,
        Told::Failure(refusal) if refusal.retry_after_ms > 0 => 3,
        Told::Failure(_) => 2,
    }
}
