//! Storing messages: which goes to which partition, and what became of each.
//!
//! Invariants: a message that may be sent again goes where it went first, so that it is known there; the answer for
//! a message comes when a majority has it on disk.

mod fan_out;
mod pipeline;
mod prepare;
mod results;
mod room;
mod window;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use lockstep_model::{
    QueueCommand, QueueRefusal, QueueReply, Refusal, Reply,
    queue::{
        Published,
        command::{MAX_MESSAGES, NewMessage, Numbering},
        id::{
            MessageId, OrderingKey, PartitionId, PartitionNumber, ProducerEpoch, ProducerId,
            ProducerSequence, QueueName,
        },
        route::{partition_of_id, partition_of_producer},
    },
    ring::ROUND_ROBIN_RING_VERSION,
};
use lockstep_proto::queue::v1 as pb;
use opentelemetry::{
    KeyValue,
    trace::{SpanBuilder, SpanKind},
};
use parking_lot::Mutex;

pub use self::pipeline::{Pipeline, Place};
use self::{
    pipeline::LastNumbers,
    results::{Results, refused, told},
};
pub(super) use self::{prepare::prepare, room::reserve};
use super::{
    cancel, content, convert,
    definitions::{Definitions, Queue, is_gone, look_up},
    sqs,
};
use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    service::{
        queues::propagate::{self, is_unknown, queue_reply},
        recent_map::RecentMap,
    },
    telemetry::{
        metrics,
        traces::{Span, TRACEPARENT},
    },
};

/// Most bytes of data in one request: a log entry holds all that goes to one partition.
pub const MAX_PUBLISH_BYTES: usize = 1 << 20;
/// Most producers whose numbering a node remembers; beyond, it forgets some and asks anew.
const MAX_PRODUCERS: usize = 65_536;
/// For how long it remembers at least that of a silent producer. Asking anew takes a log entry.
const IDLE: Duration = Duration::from_secs(300);
/// How often a shard is asked that does not know the queue, or the producer, and is told.
const MAX_TRIES: usize = 3;

/// Publishes for the clients of a node.
pub struct Publisher {
    /// The numbering of a producer in each partition.
    producers: Mutex<RecentMap<(PartitionId, ProducerId), ProducerEpoch>>,
    /// Where the next messages go that may go anywhere.
    turn: AtomicU32,
}

impl Default for Publisher {
    fn default() -> Self {
        Self {
            producers: Mutex::new(RecentMap::new(MAX_PRODUCERS, IDLE)),
            turn: AtomicU32::new(0),
        }
    }
}

/// A message that is to be stored.
#[derive(Clone)]
struct Incoming {
    /// Its place in the request.
    place: usize,
    message: NewMessage,
    /// The id under which an earlier cluster version stored it, if that is another.
    former_id: Option<MessageId>,
    /// Its id as it was given, if it is delayed.
    cancel_id: Option<MessageId>,
    body: Bytes,
    /// Bytes of its data, without the envelope.
    length: u32,
}

impl Incoming {
    /// The body has the text of its key, so the shard needs only the hash.
    fn for_shard(&self) -> NewMessage {
        let mut message = self.message.clone();
        message.key = message.key.as_ref().map(OrderingKey::hashed);
        message
    }

    /// The shard cannot tell data from headers, and allows for both; so the data's own limit is checked here.
    fn too_large(&self, queue: &Queue) -> Option<QueueRefusal> {
        let (length, limit) = (
            self.length,
            convert::max_data_bytes(&queue.record.definition),
        );
        (length > limit).then_some(QueueRefusal::TooLarge { length, limit })
    }

    /// Refuses a message that the queue would drop before it is due.
    fn outlasts(&self, queue: &Queue) -> Option<Fault> {
        let retention = queue.record.definition.retention;
        let retention = retention.filter(|retention| *retention <= self.message.delay)?;
        let words = format!(
            "must be shorter than the queue's retention of {} ms: both count from the publish",
            retention.0
        );
        Some(Fault::invalid(
            format!("messages[{}].delay_ms", self.place),
            words,
        ))
    }

    /// Refuses a message that would expire before it is due. That fails only it, not those that share its request.
    fn undeliverable(&self) -> Option<Fault> {
        let delay = self.message.delay;
        self.message.ttl.filter(|ttl| *ttl <= delay)?;
        let words = format!(
            "must be longer than the delay of {} ms: both count from the publish",
            delay.0
        );
        Some(Fault::invalid(
            format!("messages[{}].ttl_ms", self.place),
            words,
        ))
    }
}

/// Who numbers messages.
#[derive(Clone, Copy)]
struct Producer<'a> {
    id: ProducerId,
    answered_below: ProducerSequence,
    /// Of the request in its stream.
    place: Option<Place<'a>>,
}

impl Producer<'_> {
    /// The messages that these must not overtake.
    fn sent_before(
        self,
        queue: &Queue,
        groups: &BTreeMap<PartitionNumber, Vec<Incoming>>,
    ) -> Result<LastNumbers, QueueRefusal> {
        let Some(place) = self.place else {
            return Ok(LastNumbers::new());
        };
        let last = groups.iter().filter_map(|(partition, group)| {
            Some((
                *partition,
                group.iter().rev().find_map(|one| one.message.number)?,
            ))
        });
        place.take((queue.record.queue, self.id), last.collect())
    }
}

impl Publisher {
    /// Stores messages, and says of each what became of it.
    ///
    /// # Errors
    /// If the request is malformed, or none of its messages could be stored.
    pub async fn publish(
        &self,
        router: &Router,
        queues: &Definitions,
        request: pb::PublishRequest,
    ) -> Result<pb::PublishResponse, Fault> {
        self.publish_at(router, queues, request, None).await
    }

    /// As [`Self::publish`], of a request that may have a place in a stream.
    ///
    /// # Errors
    /// As [`Self::publish`].
    pub async fn publish_at(
        &self,
        router: &Router,
        queues: &Definitions,
        request: pb::PublishRequest,
        place: Option<Place<'_>>,
    ) -> Result<pb::PublishResponse, Fault> {
        let name = convert::name("queue", &request.queue)?;
        let producer = (request.producer_id != 0).then_some(Producer {
            id: ProducerId(request.producer_id),
            answered_below: ProducerSequence(request.answered_below),
            place,
        });
        check(&request)?;
        let span = span_of(&name, request.messages.iter());
        let all = read(request.messages, producer)?;
        self.publish_all(router, queues, &name, producer, all, span)
            .await
    }

    async fn publish_all(
        &self,
        router: &Router,
        queues: &Definitions,
        name: &QueueName,
        producer: Option<Producer<'_>>,
        all: Vec<Incoming>,
        span: Span,
    ) -> Result<pb::PublishResponse, Fault> {
        let mut results = Results::new(all.len());
        let mut queue = queues.find(router, name).await?;
        if all
            .iter()
            .any(|one| one.too_large(&queue).is_some() || one.outlasts(&queue).is_some())
        {
            // The limit may have been raised since this node last looked.
            queue = queues.remember(router, look_up(router, name).await?);
        }
        let turned_away = self.store_all(router, &queue, producer, all, &mut results);
        let Some((turned_away, gone)) = span.around(turned_away).await else {
            return results.into_response();
        };
        // This node may have known only an old queue of the name. None of these messages is stored.
        match queues.successor(router, &queue).await {
            Ok(Some(next)) => {
                let producer = producer.map(|producer| Producer {
                    place: producer.place.map(Place::for_a_part),
                    ..producer
                });
                let left = self.store_all(router, &next, producer, turned_away, &mut results);
                if let Some((left, gone)) = span.around(left).await {
                    results.refuse(next.record.queue, &left, &gone);
                }
            }
            Ok(None) => results.refuse(queue.record.queue, &turned_away, &gone),
            Err(fault) => results.refuse(queue.record.queue, &turned_away, &fault),
        }
        results.into_response()
    }

    /// Has the partitions of a queue forget a producer.
    ///
    /// # Errors
    /// If a shard does not answer.
    pub async fn close(&self, router: &Router, queue: &Queue, producer: u64) -> Result<(), Fault> {
        if producer == 0 {
            return Err(Fault::invalid("producer_id", "must not be 0"));
        }
        let (id, producer) = (queue.record.queue, ProducerId(producer));
        let mut shards = BTreeSet::new();
        for number in queue.partitions() {
            let partition = PartitionId { queue: id, number };
            self.producers.lock().remove(&(partition, producer));
            shards.insert(queue.shard_of(number));
        }
        let closing = shards.into_iter().map(|shard| {
            let queue = id;
            let command = QueueCommand::CloseProducer { queue, producer };
            router.command(shard, command.into())
        });
        for closed in join_all(closing).await {
            propagate::answered(closed?)?;
        }
        Ok(())
    }

    /// Stores messages, each in its partition. Gives back those that were refused because the queue is gone, with the
    /// refusal.
    async fn store_all(
        &self,
        router: &Router,
        queue: &Queue,
        producer: Option<Producer<'_>>,
        mut messages: Vec<Incoming>,
        results: &mut Results,
    ) -> Option<(Vec<Incoming>, Fault)> {
        messages.retain(|one| {
            if let Some(fault) = one.undeliverable().or_else(|| one.outlasts(queue)) {
                metrics::get()
                    .queues
                    .refused(queue.record.queue, fault.reason.as_str());
                results.tell(one, pb::publish_result::Result::Failure(failure(fault)));
                return false;
            }
            let Some(refusal) = one.too_large(queue) else {
                return true;
            };
            results.tell(one, refused(queue.record.queue, refusal));
            false
        });
        let groups = self.groups(router, queue, producer, messages);
        let before = &producer.map(|producer| producer.sent_before(queue, &groups));
        let storing = groups.into_iter().map(|(partition, group)| async move {
            let after = match before {
                None => None,
                Some(Ok(before)) => before.get(&partition).copied(),
                Some(Err(refusal)) => return (partition, group, Err(refusal.clone().into())),
            };
            let stored = self
                .store_with_room(router, queue, partition, producer, after, &group)
                .await;
            (partition, group, stored)
        });
        let mut turned_away: Option<(Vec<Incoming>, Fault)> = None;
        for (partition, group, stored) in join_all(storing).await {
            match stored {
                Ok(published) => {
                    for (one, published) in group.iter().zip(published) {
                        results.tell(one, told(queue.record.queue, partition, published));
                    }
                }
                Err(fault) if is_gone(&fault) => {
                    let (all, _) = turned_away.get_or_insert_with(|| (Vec::new(), fault));
                    all.extend(group);
                }
                Err(fault) => results.refuse(queue.record.queue, &group, &fault),
            }
        }
        turned_away
    }

    /// Sorts messages by partition.
    fn groups(
        &self,
        router: &Router,
        queue: &Queue,
        producer: Option<Producer<'_>>,
        messages: Vec<Incoming>,
    ) -> BTreeMap<PartitionNumber, Vec<Incoming>> {
        let partitions = queue.record.definition.partitions;
        let mut anywhere = None;
        let mut groups: BTreeMap<_, Vec<Incoming>> = BTreeMap::new();
        let scopes_ids = sqs::is_fifo(queue.record.name.as_str())
            && sqs::deduplicates_by_group(&queue.record.definition);
        let mut room = messages.len();
        for mut incoming in messages {
            // A message comes here again if its queue was deleted and created anew.
            if let Some(id) = incoming.former_id.take() {
                incoming.message.id = Some(id);
            }
            let NewMessage {
                key, id, number, ..
            } = &incoming.message;
            let partition = match (key, id, number.and(producer)) {
                (Some(key), ..) => queue.ring.partition_of_key(key),
                (None, Some(id), _) => partition_of_id(id, partitions),
                (None, None, Some(producer)) => partition_of_producer(producer.id, partitions),
                (None, None, None) => *anywhere.get_or_insert_with(|| self.anywhere(router, queue)),
            };
            // After the partition is chosen, so that an id leads to the one that may remember its former id.
            if scopes_ids {
                let former = sqs::scope_id(&mut incoming.message);
                // A cluster that was founded with this ring has always scoped the ids of messages with a key. In the id's
                // own partition, the bare id can only be that of a message without one.
                let is_ambiguous = |id: &MessageId| {
                    incoming.message.key.is_some()
                        && router.directory().settings.ring_version >= ROUND_ROBIN_RING_VERSION
                        && partition_of_id(id, partitions) == partition
                };
                incoming.former_id = former.filter(|id| !is_ambiguous(id));
            }
            // Most requests go to one partition.
            let group = groups
                .entry(partition)
                .or_insert_with(|| Vec::with_capacity(std::mem::take(&mut room)));
            group.push(incoming);
        }
        groups
    }

    /// A partition for messages that may go anywhere: all of a request go together, to one that is led here if
    /// there is such a one.
    fn anywhere(&self, router: &Router, queue: &Queue) -> PartitionNumber {
        let me = Some(router.directory().me);
        let here = |partition: &PartitionNumber| {
            router.directory().leader(queue.shard_of(*partition)) == me
        };
        let mut near: Vec<_> = queue.partitions().filter(here).collect();
        if near.is_empty() {
            near = queue.partitions().collect();
        }
        let turn = self.turn.fetch_add(1, Ordering::Relaxed) as usize;
        let chosen = near.get(turn % near.len().max(1));
        chosen.copied().unwrap_or_default()
    }

    async fn store(
        &self,
        router: &Router,
        queue: &Queue,
        partition: PartitionNumber,
        producer: Option<Producer<'_>>,
        after: Option<ProducerSequence>,
        group: &[Incoming],
    ) -> Result<Vec<Published>, Fault> {
        let id = PartitionId {
            queue: queue.record.queue,
            number: partition,
        };
        let numbered = group.iter().any(|one| one.message.number.is_some());
        let producer = producer.filter(|_| numbered);
        let shard = queue.shard_of(partition);
        for _ in 0..MAX_TRIES {
            let numbering = match producer {
                Some(producer) => Some(self.numbering(router, queue, id, producer).await?),
                None => None,
            };
            let command = QueueCommand::Publish {
                partition: id,
                producer: numbering,
                messages: group.iter().map(Incoming::for_shard).collect(),
            };
            let mut command = QueueCommand::InOrder(Box::new(command), after);
            if group.iter().any(|one| one.former_id.is_some()) {
                let ids = group.iter().map(|one| one.former_id.clone());
                command = QueueCommand::WithFormerIds(Box::new(command), ids.collect());
            }
            if group.iter().any(|one| one.message.delay.0 > 0) {
                let ids = group.iter().map(|one| one.cancel_id.clone());
                command = cancel::with_ids(sqs::hold_groups(command, &queue.record), ids.collect());
            }
            let bodies = group.iter().map(|one| one.body.clone()).collect();
            let name = Some(queue.record.name.clone());
            let stored = router.publish(shard, name, command.into(), bodies);
            let reply = stored.await?;
            if is_unknown(&reply) {
                propagate::tell_shard(router, &queue.record, shard).await?;
                continue;
            }
            if let Reply::Queue(QueueReply::Published(all)) = reply {
                return Ok(all);
            }
            let Reply::Refused(refusal) = reply else {
                return Err(crate::cluster::router::unexpected(&reply).into());
            };
            if let Refusal::Queue(QueueRefusal::NoProducer { .. }) = refusal
                && let Some(producer) = producer
            {
                self.producers.lock().remove(&(id, producer.id));
                continue;
            }
            return Err(refusal.into());
        }
        let words = "the shard keeps forgetting the queue or the producer: try again";
        Err(Fault::unavailable(Reason::QueueNotReady, words))
    }

    /// The numbering of a producer in a partition, which begins with its first message there.
    async fn numbering(
        &self,
        router: &Router,
        queue: &Queue,
        partition: PartitionId,
        producer: Producer<'_>,
    ) -> Result<Numbering, Fault> {
        let key = (partition, producer.id);
        let known = self.producers.lock().get(&key);
        let epoch = match known {
            Some(epoch) => epoch,
            None => {
                let open = QueueCommand::OpenProducer {
                    partition,
                    producer: producer.id,
                };
                let reply = propagate::command(router, queue, partition.number, open).await?;
                let QueueReply::Producer { producer } = queue_reply(reply)? else {
                    return Err(Fault::unavailable(Reason::QueueNotReady, "try again"));
                };
                self.producers.lock().insert(key, producer);
                producer
            }
        };
        Ok(Numbering {
            producer: epoch,
            answered_below: producer.answered_below,
        })
    }
}

/// What the machine is told of each message, and its body.
fn read(
    messages: Vec<pb::Message>,
    producer: Option<Producer<'_>>,
) -> Result<Vec<Incoming>, Fault> {
    let mut all = Vec::with_capacity(messages.len());
    for (place, mut message) in messages.into_iter().enumerate() {
        let length = u32::try_from(message.data.len()).unwrap_or(u32::MAX);
        let (body, bytes) = content::pack(&mut message);
        let message = convert::message(place, &message, body)?;
        if message.number.is_some() && producer.is_none() {
            let field = format!("messages[{place}].number");
            return Err(Fault::invalid(field, "needs producer_id"));
        }
        all.push(Incoming {
            place,
            cancel_id: message.id.clone().filter(|_| message.delay.0 > 0),
            message,
            former_id: None,
            body: bytes,
            length,
        });
    }
    Ok(all)
}

fn check(request: &pb::PublishRequest) -> Result<(), Fault> {
    let count = request.messages.len();
    if !(1..=MAX_MESSAGES).contains(&count) {
        let words = format!("must be 1 to {MAX_MESSAGES}, not {count}");
        return Err(Fault::invalid("messages", words));
    }
    let bytes: usize = request.messages.iter().map(|one| one.data.len()).sum();
    if count > 1 && bytes > MAX_PUBLISH_BYTES {
        let words = format!("must have at most {MAX_PUBLISH_BYTES} bytes of data together");
        return Err(Fault::invalid("messages", words));
    }
    for (at, message) in request.messages.iter().enumerate() {
        if message
            .checksum
            .is_some_and(|checksum| checksum != crc32fast::hash(&message.data))
        {
            let words = "is not that of the data: it was damaged on its way; send it again";
            return Err(Fault::invalid(format!("messages[{at}].checksum"), words));
        }
    }
    Ok(())
}

/// A fault inside an answer about several things.
#[must_use]
pub fn failure(fault: Fault) -> pb::Failure {
    let error = fault.into_operation_error();
    pb::Failure {
        code: error.code,
        reason: error.reason,
        message: error.message,
        metadata: error.metadata,
        retry_after_ms: error.retry_after_ms,
    }
}

/// Belongs to the trace of each message. A message that names none is in that of the call.
fn span_of<'a>(queue: &QueueName, messages: impl Iterator<Item = &'a pb::Message> + Clone) -> Span {
    let askers = messages.clone().map(|message| {
        let parent = message.headers.get(TRACEPARENT);
        Span::remote(parent.map_or("", String::as_str)).or_else(Span::current)
    });
    Span::for_all(askers, || {
        SpanBuilder::from_name(format!("store {queue}"))
            .with_kind(SpanKind::Server)
            .with_attributes([
                KeyValue::new("messaging.system", "lockstep"),
                KeyValue::new("messaging.destination.name", queue.as_str().to_owned()),
                KeyValue::new("messaging.batch.message_count", messages.count() as i64),
            ])
    })
}
