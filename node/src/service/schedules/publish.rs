//! Stores the messages of a schedule in its queue, or in those of its topic.
//!
//! Invariants: each queue gets the times in ascending order, in one partition, and none after one that it has refused.
//! A queue that refuses holds up no other.

use std::collections::HashMap;

use futures::{StreamExt as _, stream};
use lockstep_model::{
    QueueCommand, QueueRefusal, QueueReply, Timestamp,
    meta::schedules::{ScheduleRecord, Target},
    queue::{
        Published,
        id::{OrderingKey, PartitionId, ProducerId, QueueName},
        route::partition_of_producer,
    },
    topic::Filter,
};
use lockstep_proto::queue::v1 as pb;

use super::convert::message_for;
use crate::{
    auth::{Authorizer, Service, Verb},
    cluster::router::Router,
    error::fault::Fault,
    service::{
        queues::{
            content, convert,
            definitions::Definitions,
            propagate::{self, answered, queue_reply},
            topics::{self, suspension::SubscriptionCheck},
        },
        rights,
    },
};

/// Subscriptions that one schedule writes to at a time.
const AT_ONCE: usize = 16;

/// The latest time that each queue is known to have. It only saves repetitions, so forgetting it is safe.
pub(super) type Stored = HashMap<QueueName, Timestamp>;

/// Why not all times are published.
pub(super) struct Stopped {
    /// How many of them all queues have.
    pub(super) done: usize,
    pub(super) fault: Fault,
}

/// Publishes for all schedules of a node.
pub(super) struct Publisher<'a> {
    pub(super) router: &'a Router,
    pub(super) authorizer: &'a Authorizer,
    pub(super) queues: Definitions,
}

impl Publisher<'_> {
    /// Publishes a message for each of these times, which ascend.
    pub(super) async fn publish(
        &self,
        record: &ScheduleRecord,
        times: &[Timestamp],
        stored: &mut Stored,
    ) -> Result<(), Stopped> {
        let receivers = self.receivers(record).await;
        let receivers = receivers.map_err(|fault| Stopped { done: 0, fault })?;
        let before = std::mem::take(stored);
        let sent = stream::iter(receivers).map(|(queue, filter)| {
            let known = before.get(&queue).copied();
            async move {
                let sent = self.send(record, (&queue, &filter), times, known).await;
                (queue, sent)
            }
        });
        let sent: Vec<_> = sent.buffer_unordered(AT_ONCE).collect().await;
        let mut stops = Vec::new();
        for (queue, sent) in sent {
            let done = sent.as_ref().err().map_or(times.len(), |stop| stop.done);
            let latest = times.iter().take(done).next_back();
            stored.extend(latest.map(|latest| (queue.clone(), *latest)));
            stops.extend(sent.err().map(|stop| (queue, stop)));
        }
        let first = stops.into_iter();
        let first = first.min_by_key(|(queue, stop)| (stop.done, queue.clone()));
        first.map_or(Ok(()), |(queue, mut stop)| {
            if let Target::Topic(_) = record.definition.target {
                stop.fault.message = format!("subscription {queue}: {}", stop.fault.message);
            }
            Err(stop)
        })
    }

    /// The queues that get the schedule's messages now.
    async fn receivers(&self, record: &ScheduleRecord) -> Result<Vec<(QueueName, Filter)>, Fault> {
        let (router, authorizer, target) =
            (self.router, self.authorizer, &record.definition.target);
        if let Some(maker) = &record.maker {
            let name = target.name().as_str();
            let is_allowed = || authorizer.allows_maker(maker, Service::Queue, Verb::Publish, name);
            rights::prepare(router, authorizer, is_allowed).await?;
            if !is_allowed() {
                return Err(Fault::permission_denied(format!(
                    "its maker {} may not publish to {name}: give that right, or put the schedule as another user",
                    maker.name
                )));
            }
        }
        let topic = match target {
            Target::Queue(queue) => return Ok(vec![(queue.clone(), Filter::default())]),
            Target::Topic(topic) => topics::look_up(router, topic.clone()).await?,
        };
        let judge = SubscriptionCheck::of(router, authorizer, std::slice::from_ref(&topic)).await?;
        let mut active = topic.subscriptions.clone();
        active.retain(|queue, _| !judge.suspends(&topic, queue));
        Ok(active.into_iter().collect())
    }

    /// Sends one queue the times after the one that it is `known` to have.
    async fn send(
        &self,
        record: &ScheduleRecord,
        (queue, filter): (&QueueName, &Filter),
        times: &[Timestamp],
        known: Option<Timestamp>,
    ) -> Result<(), Stopped> {
        for (done, &time) in times.iter().enumerate() {
            if Some(time) <= known {
                continue;
            }
            let message = message_for(record, time);
            if filter.matches(|name| message.headers.get(name))
                && let Err(fault) = Box::pin(self.store(record, queue, time, message)).await
            {
                // It may have other limits by now, or another queue may have its name.
                self.queues.forget(queue);
                return Err(Stopped { done, fault });
            }
        }
        Ok(())
    }

    async fn store(
        &self,
        record: &ScheduleRecord,
        name: &QueueName,
        time: Timestamp,
        mut message: pb::Message,
    ) -> Result<(), Fault> {
        let (router, queue) = (self.router, self.queues.find(self.router, name).await?);
        let definition = &queue.record.definition;
        let length = u32::try_from(message.data.len()).unwrap_or(u32::MAX);
        let limit = convert::max_data_bytes(definition);
        if length > limit {
            return Err(QueueRefusal::TooLarge { length, limit }.into());
        }
        let (body, bytes) = content::pack(&mut message);
        let mut message = convert::message(0, &message, body)?;
        let number = match &message.key {
            Some(key) => queue.ring.partition_of_key(key),
            None => partition_of_producer(ProducerId(record.id.0), definition.partitions),
        };
        message.key = message.key.as_ref().map(OrderingKey::hashed);
        let publish = QueueCommand::Publish {
            partition: PartitionId {
                queue: queue.record.queue,
                number,
            },
            producer: None,
            messages: vec![message],
        };
        let command = QueueCommand::Scheduled(Box::new(publish), record.id, time);
        let shard = queue.shard_of(number);
        let send = || {
            let (command, bodies) = (command.clone().into(), vec![bytes.clone()]);
            router.publish(shard, Some(name.clone()), command, bodies)
        };
        let mut reply = send().await?;
        if propagate::is_unknown(&reply) {
            propagate::tell_shard(router, &queue.record, shard).await?;
            reply = send().await?;
        }
        if let QueueReply::Published(mut all) = queue_reply(answered(reply)?)?
            && let Some(Published::Refused(refusal)) = all.pop()
        {
            return Err(refusal.into());
        }
        Ok(())
    }
}
