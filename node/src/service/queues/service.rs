//! `lockstep.queue.v1.QueueService`.
//!
//! Invariant: a request is checked as a whole before any part of it takes effect.

mod define;
mod publish_stream;
mod receive;

use std::{collections::BTreeSet, sync::Arc};

use futures::future::join_all;
use lockstep_model::{
    MetaReply, Millis, QueueCommand, QueueReply, Reply, ShardTime,
    meta::QueueRecord,
    queue::{
        command::MAX_MESSAGES,
        id::{PartitionId, QueueId, Sequence},
        query::PartitionView,
    },
};
use lockstep_proto::queue::v1 as pb;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use self::publish_stream::publish_all;
use super::{
    census, convert, dead_letter_counts, dead_letter_maker,
    dead_letters::{self, Action},
    definitions::{self, Definitions, Queue, view},
    deletion, follow_up, listing,
    locate::locate,
    peek::{Peek, merged},
    publish::Publisher,
    receipt::is_any_later,
    receive::Receivers,
    settle, sqs, stream, topics,
};
use crate::{
    auth::{Authorizer, Call},
    cluster::router::{Router, unexpected},
    error::fault::Fault,
    process::config::{Config, QueueDefaults},
    process::repoll::Repoll,
    service::{
        context::EntryPoint,
        declared::Change,
        queues::propagate::{self, queue_reply},
    },
};

/// Answers of a publish stream that wait for the connection.
const ANSWERS_AHEAD: usize = 64;
/// Requests of a publish stream that are under way; beyond, the client's next ones wait.
const MAX_PUBLISHING: usize = 256;

/// Serves clients' queues.
#[derive(Clone)]
pub struct QueueServer {
    pub(super) entry: EntryPoint,
    authorizer: Authorizer,
    defaults: QueueDefaults,
    /// The setting of that name.
    pub(super) declare_needs_admin: bool,
    stop: CancellationToken,
    pub(super) queues: Arc<Definitions>,
    publisher: Arc<Publisher>,
    receivers: Arc<Receivers>,
}

impl QueueServer {
    /// A server at this way in; `stop` is cancelled when the node stops.
    #[must_use]
    pub fn new(
        entry: EntryPoint,
        authorizer: Authorizer,
        config: &Config,
        stop: CancellationToken,
    ) -> Self {
        let receivers = Arc::new(Receivers::new(entry.memory().buffers()));
        Self {
            entry,
            authorizer,
            defaults: config.queue_defaults,
            declare_needs_admin: config.declare_needs_admin,
            stop,
            queues: Arc::default(),
            publisher: Arc::default(),
            receivers,
        }
    }

    pub(super) async fn find(&self, name: &str) -> Result<(Arc<Router>, Arc<Queue>), Fault> {
        let name = convert::name("queue", name)?;
        let router = self.entry.router()?;
        let queue = self.queues.find(&router, &name).await?;
        Ok((router, queue))
    }

    /// The queue that has a name now: what is asked seldom does not go by what is remembered.
    pub(super) async fn look_up(&self, name: &str) -> Result<(Arc<Router>, Arc<Queue>), Fault> {
        let name = convert::name("queue", name)?;
        let router = self.entry.router()?;
        let record = definitions::look_up(&router, &name).await?;
        let queue = self.queues.remember(&router, record);
        Ok((router, queue))
    }
}

/// The queue and the revision in the meta shard's answer to a change.
pub(super) fn changed(reply: Reply) -> Result<(QueueId, u64), Fault> {
    if let Reply::Refused(refusal) = reply {
        return Err(refusal.into());
    }
    let Reply::Meta(MetaReply::Queue { queue, revision }) = reply else {
        return Err(unexpected(&reply).into());
    };
    Ok((queue, revision))
}

/// A queue with the name of its dead-letter queue.
pub(super) async fn described(router: &Router, record: &QueueRecord) -> Result<pb::Queue, Fault> {
    let dead_letter = match record.definition.dead_letter {
        Some(queue) => definitions::of_id(router, queue).await?,
        None => None,
    };
    Ok(convert::queue(record, dead_letter.map(|other| other.name)))
}

/// Does something to each partition until nothing is left of it, and adds up how much it was. What comes meanwhile is
/// left alone.
async fn to_all(
    router: &Router,
    queue: &Queue,
    commands: impl Fn(PartitionId, Sequence) -> Vec<QueueCommand> + Sync,
) -> Result<u64, Fault> {
    let parts = queue.partitions().map(|number| {
        let commands = &commands;
        async move {
            let id = PartitionId {
                queue: queue.record.queue,
                number,
            };
            let Some(view) = view(router, id.queue, queue.shard_of(number)).await? else {
                return Ok::<_, Fault>(0);
            };
            let part = view.partitions.iter().find(|part| part.partition == id);
            let Some(below) = part.map(|part| part.last_sequence.next()) else {
                return Ok(0);
            };
            let mut sum = 0;
            for command in commands(id, below) {
                loop {
                    let step = propagate::command(router, queue, number, command.clone()).await?;
                    let QueueReply::Handled { count, more } = queue_reply(step)? else {
                        break;
                    };
                    sum += u64::from(count);
                    if !more {
                        break;
                    }
                }
            }
            Ok(sum)
        }
    });
    let mut sum = 0;
    for part in join_all(parts).await {
        sum += part?;
    }
    Ok(sum)
}

/// The bodies of the operations in `entry.rs`.
impl QueueServer {
    pub(super) async fn create_queue(
        &self,
        call: &Call,
        request: pb::CreateQueueRequest,
    ) -> Result<pb::CreateQueueResponse, Fault> {
        let queue = Some(self.create(call, request).await?);
        Ok(pb::CreateQueueResponse { queue })
    }

    pub(super) async fn update_queue(
        &self,
        call: &Call,
        request: pb::UpdateQueueRequest,
    ) -> Result<pb::UpdateQueueResponse, Fault> {
        let change = Change::Update(request.expected_revision);
        let queue = self.define(
            call,
            &request.name,
            request.manager,
            request.settings,
            change,
        );
        let queue = Some(queue.await?);
        Ok(pb::UpdateQueueResponse { queue })
    }

    pub(super) async fn delete_queue(
        &self,
        _: &Call,
        request: pb::DeleteQueueRequest,
    ) -> Result<pb::DeleteQueueResponse, Fault> {
        let name = convert::name("name", &request.name)?;
        let router = self.entry.router()?;
        let deleted = deletion::delete(&router, &name, request.manager, request.if_empty);
        deleted.await.map_err(Fault::of_deletion)?;
        self.queues.forget(&name);
        Ok(pb::DeleteQueueResponse {})
    }

    pub(super) async fn get_queue(
        &self,
        _: &Call,
        request: pb::GetQueueRequest,
    ) -> Result<pb::GetQueueResponse, Fault> {
        let name = convert::name("name", &request.name)?;
        let router = self.entry.router()?;
        let record = definitions::look_up(&router, &name).await?;
        let wire = described(&router, &record).await?;
        let queue = self.queues.remember(&router, record);
        let mut shards: Vec<_> = queue.partitions().map(|one| queue.shard_of(one)).collect();
        shards.sort_unstable();
        shards.dedup();
        let id = queue.record.queue;
        let views = shards.into_iter().map(|shard| {
            let router = &router;
            async move { Ok::<_, Fault>((shard, view(router, id, shard).await?)) }
        });
        // A shard knows only the partitions that have had a message or a consumer.
        let unused = queue.partitions().map(|one| pb::PartitionInfo {
            partition: one.0,
            shard: queue.shard_of(one).0,
            totals: Some(pb::PartitionTotals::default()),
            ..Default::default()
        });
        let (mut partitions, mut awaited) = (unused.collect::<Vec<_>>(), BTreeSet::new());
        for seen in join_all(views).await {
            let (shard, view) = seen?;
            let Some(view) = view else { continue };
            let now = view.now;
            for part in view.partitions {
                if let Some(info) = partitions.get_mut(part.partition.number.0 as usize) {
                    *info = convert::partition(&part, shard.0, age(&part, now));
                }
                awaited.extend(part.follow_up_queues);
            }
        }
        let target = wire
            .settings
            .as_ref()
            .map_or("", |it| &it.dead_letter_queue);
        let is_suspended = !target.is_empty() && self.is_suspended(&queue.record, target).await?;
        let maker = dead_letter_maker::of(&queue.record.definition).filter(|_| is_suspended);
        let mut found = pb::GetQueueResponse {
            queue: Some(wire),
            partitions,
            follow_up_queues: awaited.iter().map(|it| it.as_str().to_owned()).collect(),
            suspended_dead_letter_maker: maker.map(|maker| maker.name),
            ..Default::default()
        };
        if request.with_dead_letters {
            dead_letter_counts::add(&router, &queue, &mut found).await?;
        }
        if request.with_topics {
            let feeding = topics::subscriptions(&router, |_, queue| *queue == name).await?;
            found.topics = feeding
                .iter()
                .map(|topic| topic.name.as_str().to_owned())
                .collect();
        }
        Ok(found)
    }

    pub(super) async fn list_queues(
        &self,
        call: &Call,
        request: pb::ListQueuesRequest,
    ) -> Result<pb::ListQueuesResponse, Fault> {
        let limit = convert::limit("page_size", request.page_size, 100)?;
        let router = self.entry.router()?;
        let page = listing::page(
            &router,
            call.access(),
            &request.prefix,
            &request.page_token,
            limit,
        )
        .await?;
        let name_of = |id: QueueId| page.records.iter().find(|row| row.queue == id);
        let mut queues = Vec::with_capacity(page.records.len());
        for record in &page.records {
            let dead_letter = record.definition.dead_letter.and_then(name_of);
            queues.push(match dead_letter {
                Some(other) => convert::queue(record, Some(other.name.clone())),
                None => described(&router, record).await?,
            });
        }
        Ok(pb::ListQueuesResponse {
            queues,
            next_page_token: page.next,
        })
    }

    pub(super) async fn list_consumers(
        &self,
        _: &Call,
        request: pb::ListConsumersRequest,
    ) -> Result<pb::ListConsumersResponse, Fault> {
        let limit = convert::limit("limit", request.limit, 100)?;
        let (router, queue) = self.look_up(&request.queue).await?;
        census::consumers(&router, self.entry.connected(), &queue, limit).await
    }

    pub(super) async fn peek_queue(
        &self,
        _: &Call,
        request: pb::PeekQueueRequest,
    ) -> Result<pb::PeekQueueResponse, Fault> {
        let (router, queue) = self.look_up(&request.queue).await?;
        merged::page(&router, &queue, &request).await
    }

    pub(super) async fn publish(
        &self,
        call: &Call,
        mut request: pb::PublishRequest,
    ) -> Result<pb::PublishResponse, Fault> {
        sqs::correct_sender(call.caller(), &mut request.messages);
        let router = self.entry.router()?;
        let published = self.publisher.publish(&router, &self.queues, request);
        published.await
    }

    pub(super) async fn publish_stream(
        &self,
        call: &Call,
        request: Streaming<pb::PublishStreamRequest>,
    ) -> Result<ReceiverStream<Result<pb::PublishStreamResponse, Status>>, Fault> {
        let access = call.access().clone();
        let router = self.entry.router()?;
        let (answers, outgoing) = mpsc::channel(ANSWERS_AHEAD);
        let publishing = publish_all(self.clone(), router, access, request, answers);
        tokio::spawn(Repoll::new(Box::pin(publishing)));
        Ok(ReceiverStream::new(outgoing))
    }

    pub(super) async fn locate_queue(
        &self,
        _: &Call,
        request: pb::LocateQueueRequest,
    ) -> Result<pb::LocateQueueResponse, Fault> {
        let (router, queue) = self.find(&request.queue).await?;
        locate(&router, &queue, request.for_producer).await
    }

    pub(super) async fn close_producer(
        &self,
        _: &Call,
        request: pb::CloseProducerRequest,
    ) -> Result<pb::CloseProducerResponse, Fault> {
        let (router, queue) = self.find(&request.queue).await?;
        let closed = self.publisher.close(&router, &queue, request.producer_id);
        closed.await?;
        Ok(pb::CloseProducerResponse {})
    }

    pub(super) async fn consume(
        &self,
        call: &Call,
        request: Streaming<pb::ConsumeRequest>,
    ) -> Result<stream::Answers, Fault> {
        let access = call.access().clone();
        let router = self.entry.router()?;
        let (queues, stop) = (Arc::clone(&self.queues), self.stop.child_token());
        let client = self.entry.connected().client(call.caller());
        let stop = (stop, self.entry.drain().clone());
        let buffers = self.entry.memory().buffers();
        let observer = self.entry.observer(&access);
        let caller = (access, client, observer);
        let answers = stream::serve(router, buffers, caller, queues, request, stop);
        Ok(answers)
    }

    pub(super) async fn settle(
        &self,
        call: &Call,
        request: pb::SettleRequest,
    ) -> Result<pb::SettleResponse, Fault> {
        let count = request.settlements.len();
        if !(1..=MAX_MESSAGES).contains(&count) {
            let words = format!("must be 1 to {MAX_MESSAGES}, not {count}");
            return Err(Fault::invalid("settlements", words));
        }
        let (router, mut queue) = self.find(&request.queue).await?;
        let receipts = request.settlements.iter().map(|one| &one.receipt);
        if is_any_later(receipts, queue.record.queue)
            && let Some(later) = self.queues.successor(&router, &queue).await?
        {
            queue = later;
        }
        let visibility = queue.record.definition.visibility;
        let mut all = settle::settlements(request.settlements, visibility)?;
        let caller = (&*self.queues, call.access());
        let results = settle::results(follow_up::settle(&router, caller, &queue, &mut all).await);
        Ok(pb::SettleResponse { results })
    }

    pub(super) async fn peek(
        &self,
        _: &Call,
        request: pb::PeekRequest,
    ) -> Result<pb::PeekResponse, Fault> {
        let limit = convert::limit("limit", request.limit, 10)?;
        let (router, queue) = self.look_up(&request.queue).await?;
        let number = convert::partition_number(request.partition, &queue.record.definition)?;
        let peeked = Peek {
            router: &router,
            queue: &queue,
            number,
            with_data: !request.headers_only,
            dead_only: request.dead_only,
        };
        let messages = peeked.messages(Sequence(request.after_sequence), limit);
        let messages = messages.await?;
        Ok(pb::PeekResponse { messages })
    }

    pub(super) async fn purge(
        &self,
        _: &Call,
        request: pb::PurgeRequest,
    ) -> Result<pb::PurgeResponse, Fault> {
        let (router, queue) = self.look_up(&request.queue).await?;
        let forgets_ids = sqs::is_fifo(&request.queue);
        let purge = |partition, below| {
            let mut commands = vec![if request.in_flight {
                QueueCommand::PurgeAll { partition, below }
            } else {
                QueueCommand::Purge { partition, below }
            }];
            commands.extend(forgets_ids.then_some(QueueCommand::ForgetIds { partition, below }));
            commands
        };
        let messages = to_all(&router, &queue, purge).await?;
        Ok(pb::PurgeResponse { messages })
    }

    pub(super) async fn redrive(
        &self,
        _: &Call,
        request: pb::RedriveRequest,
    ) -> Result<pb::RedriveResponse, Fault> {
        let (router, queue) = self.look_up(&request.queue).await?;
        let tally = dead_letters::all(&router, &queue, Action::Redrive).await?;
        Ok(tally.into())
    }

    pub(super) async fn redrive_dead_letter(
        &self,
        _: &Call,
        request: pb::RedriveDeadLetterRequest,
    ) -> Result<pb::RedriveDeadLetterResponse, Fault> {
        let (router, queue) = self.look_up(&request.queue).await?;
        let at = (request.partition, request.sequence);
        let moving = dead_letters::one(&router, &queue, at, Action::Redrive)
            .await?
            .moving
            > 0;
        Ok(pb::RedriveDeadLetterResponse { moving })
    }

    pub(super) async fn delete_dead_letter(
        &self,
        _: &Call,
        request: pb::DeleteDeadLetterRequest,
    ) -> Result<pb::DeleteDeadLetterResponse, Fault> {
        let (router, queue) = self.look_up(&request.queue).await?;
        let at = (request.partition, request.sequence);
        dead_letters::one(&router, &queue, at, Action::Drop).await?;
        Ok(pb::DeleteDeadLetterResponse {})
    }

    pub(super) async fn purge_dead_letters(
        &self,
        _: &Call,
        request: pb::PurgeDeadLettersRequest,
    ) -> Result<pb::PurgeDeadLettersResponse, Fault> {
        let (router, queue) = self.look_up(&request.queue).await?;
        let messages = dead_letters::all(&router, &queue, Action::Drop).await?.done;
        Ok(pb::PurgeDeadLettersResponse { messages })
    }
}

fn age(part: &PartitionView, now: ShardTime) -> Millis {
    part.oldest.map_or(Millis(0), |since| now.since(since))
}
