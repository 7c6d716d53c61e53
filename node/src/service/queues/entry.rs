//! The operations on queues, and the rights that they need.
//!
//! Invariant: whoever sends dead letters to another queue needs the right to that queue too.

use std::{collections::BTreeSet, sync::Arc};

use lockstep_model::{
    Millis,
    queue::{attempt::ReceiveAttempt, command::SqsMode, labels::DetachedDeadLetter},
    rule::What,
};
use lockstep_proto::queue::v1 as pb;

use super::{
    attempt,
    consumer::Delivered,
    definitions::{Definitions, Queue},
    readable,
    receipt::Receipt,
    service::QueueServer,
};
use crate::{
    auth::{Call, Caller, Need, Service, Verb},
    error::fault::Fault,
    net::transport::MAX_PUBLISH_MESSAGE_BYTES,
    service::operation::{observe, operations},
};

operations! {
    /// The entry to the queues. Cheap to clone.
    pub struct Queues(QueueServer);
    grpc = "lockstep.queue.v1.QueueService", rights = Queue, max_request_bytes = MAX_PUBLISH_MESSAGE_BYTES;

    unary CreateQueue create_queue(pb::CreateQueueRequest) -> pb::CreateQueueResponse:
        Admin, |it, need| with_dead_letters(need, &it.name, it.settings.as_ref()), deduplicated;
    unary DeclareQueue declare_queue(pb::DeclareQueueRequest) -> pb::DeclareQueueResponse:
        Use, |it, need| with_dead_letters(need, &it.name, it.settings.as_ref()), deduplicated;
    unary UpdateQueue update_queue(pb::UpdateQueueRequest) -> pb::UpdateQueueResponse:
        Admin, |it, need| with_dead_letters(need, &it.name, it.settings.as_ref()), deduplicated;
    unary DeleteQueue delete_queue(pb::DeleteQueueRequest) -> pb::DeleteQueueResponse:
        Admin, |it, need| need.name(&it.name), deduplicated;
    unary GetQueue get_queue(pb::GetQueueRequest) -> pb::GetQueueResponse:
        Describe, |it, need| need.name(&it.name);
    unary ListQueues list_queues(pb::ListQueuesRequest) -> pb::ListQueuesResponse:
        Describe, |it, need| need.listing(&it.prefix, it.readable_only);
    unary ListConsumers list_consumers(pb::ListConsumersRequest) -> pb::ListConsumersResponse:
        Read, |it, need| need.name(&it.queue);

    unary Publish publish(pb::PublishRequest) -> pb::PublishResponse:
        Publish, |it, need| need.name(&it.queue);
    bidirectional PublishStream publish_stream(pb::PublishStreamRequest) -> pb::PublishStreamResponse:
        Publish, |_, need| need.any(), checked_by_body;
    unary CancelDelayed cancel_delayed(pb::CancelDelayedRequest) -> pb::CancelDelayedResponse:
        Publish, |it, need| need.name(&it.queue);
    unary LocateQueue locate_queue(pb::LocateQueueRequest) -> pb::LocateQueueResponse:
        Describe, |it, need| need.name(&it.queue);
    unary CloseProducer close_producer(pb::CloseProducerRequest) -> pb::CloseProducerResponse:
        Publish, |it, need| need.name(&it.queue);

    bidirectional Consume consume(pb::ConsumeRequest) -> pb::ConsumeResponse:
        Consume, |_, need| need.any(), checked_by_body;
    unary Receive receive(pb::ReceiveRequest) -> pb::ReceiveResponse:
        Consume, |it, need| need.name(&it.queue), waiting;
    unary Settle settle(pb::SettleRequest) -> pb::SettleResponse:
        Consume, |it, need| need.name(&it.queue), unpaced;

    unary Peek peek(pb::PeekRequest) -> pb::PeekResponse:
        Read, |it, need| need.name(&it.queue);
    unary PeekQueue peek_queue(pb::PeekQueueRequest) -> pb::PeekQueueResponse:
        Read, |it, need| need.name(&it.queue);
    unary Purge purge(pb::PurgeRequest) -> pb::PurgeResponse:
        Admin, |it, need| need.name(&it.queue), deduplicated;
    unary Redrive redrive(pb::RedriveRequest) -> pb::RedriveResponse:
        Redrive, |it, need| need.name(&it.queue), deduplicated;
    unary RedriveDeadLetter redrive_dead_letter(pb::RedriveDeadLetterRequest) -> pb::RedriveDeadLetterResponse:
        Redrive, |it, need| need.name(&it.queue), deduplicated;
    unary DeleteDeadLetter delete_dead_letter(pb::DeleteDeadLetterRequest) -> pb::DeleteDeadLetterResponse:
        Admin, |it, need| need.name(&it.queue), deduplicated;
    unary PurgeDeadLetters purge_dead_letters(pb::PurgeDeadLettersRequest) -> pb::PurgeDeadLettersResponse:
        Admin, |it, need| need.name(&it.queue), deduplicated;
}

impl Queues {
    /// As [`Self::receive`], for a client of Amazon SQS.
    ///
    /// # Errors
    /// As [`Self::receive`].
    pub async fn receive_for_sqs(
        &self,
        caller: &Caller,
        request: pb::ReceiveRequest,
        mode: SqsMode,
    ) -> Result<Vec<Delivered>, Fault> {
        let operation = Self::Receive;
        let _open = caller.admit(&operation.declaration)?;
        let mut call = Call::begin(caller, &operation.declaration, operation.scope, &request)?;
        let _timing = observe(&self.0.entry, caller, &operation.declaration, &request);
        let receiving = Box::pin(self.0.receive_as(&call, request, Some(mode)));
        let result = call.run(receiving).await;
        call.finish(result)
    }

    /// What an earlier receive of this [id](attempt::id_of) has got, if it can be repeated. It counts as a receive.
    ///
    /// # Errors
    /// If the caller may not receive, or a shard does not answer.
    pub async fn find_attempt(
        &self,
        caller: &Caller,
        queue: &Queue,
        id: u64,
    ) -> Result<Option<(ReceiveAttempt, Vec<Delivered>)>, Fault> {
        let operation = Self::Receive;
        let request = pb::ReceiveRequest {
            queue: queue.record.name.as_str().to_owned(),
            ..pb::ReceiveRequest::default()
        };
        let router = self.0.entry.router()?;
        let _open = caller.admit(&operation.declaration)?;
        let mut call = Call::begin(caller, &operation.declaration, operation.scope, &request)?;
        let result = call.run(Box::pin(attempt::find(&router, queue, id))).await;
        call.finish(result)
    }

    /// Extends leases, and records them as the answer to a receive. Returns those that were still there.
    ///
    /// # Errors
    /// As [`Self::settle`].
    pub async fn hide_for_attempt(
        &self,
        caller: &Caller,
        queue: &Queue,
        attempt: ReceiveAttempt,
        receipts: &[Receipt],
        by: Millis,
    ) -> Result<BTreeSet<Receipt>, Fault> {
        let operation = Self::Settle;
        let request = pb::SettleRequest {
            queue: queue.record.name.as_str().to_owned(),
            settlements: Vec::new(),
        };
        let router = self.0.entry.router()?;
        let _open = caller.admit(&operation.declaration)?;
        let mut call = Call::begin(caller, &operation.declaration, operation.scope, &request)?;
        let hiding = Box::pin(attempt::hide(&router, queue, attempt, receipts, by));
        let result = call.run(hiding).await;
        call.finish(result)
    }

    /// The queue of a name as this node remembers it, for a front end that needs its settings to prepare a call. That call
    /// is what counts against the caller's rate, so this does only if it fails.
    ///
    /// # Errors
    /// If there is no such queue, or the caller has no right to it. The refusal then names `verb`, which the call needs.
    pub async fn remembered(
        &self,
        caller: &Caller,
        verb: Verb,
        name: &str,
    ) -> Result<Arc<Queue>, Fault> {
        let access = caller.access(Service::Queue, "GetQueue");
        let found = async {
            if !access.may_see(&What::Name(name.as_bytes())) {
                access.may(verb, [name])?;
            }
            let (router, queue) = self.0.find(name).await?;
            Ok::<_, Fault>(self.0.queues.newest_here(&router, queue))
        };
        let found = Box::pin(found).await;
        if found.is_err() {
            caller.admit(&Self::GetQueue.declaration)?;
        }
        found
    }

    /// The queue that has the name of a [remembered](Self::remembered) one now.
    ///
    /// # Errors
    /// If there is none, or the caller is over a limit.
    pub async fn refreshed(&self, caller: &Caller, queue: &Queue) -> Result<Arc<Queue>, Fault> {
        let _open = caller.admit(&Self::GetQueue.declaration)?;
        Ok(Box::pin(self.0.look_up(queue.record.name.as_str()))
            .await?
            .1)
    }

    /// An entry for calls that were prepared with this queue's settings. If it was deleted, they fail instead of going to
    /// the next queue of its name.
    #[must_use]
    pub fn pinned(&self, queue: &Arc<Queue>) -> Self {
        let mut server = QueueServer::clone(&self.0);
        server.queues = Arc::new(Definitions::pinned(Arc::clone(queue)));
        Self(Arc::new(server))
    }

    /// Lists up to `limit` queues that the caller may read, whose names begin with `prefix` and sort behind `after`. The
    /// page's token is the next `after`.
    ///
    /// # Errors
    /// If the caller is over a limit, `after` is no name, or the meta shard has no leader.
    pub async fn list_readable(
        &self,
        caller: &Caller,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<pb::ListQueuesResponse, Fault> {
        let _open = caller.admit(&Self::ListQueues.declaration)?;
        caller.check_proof()?;
        let access = caller.access(Service::Queue, "ListQueues");
        let router = self.0.entry.router()?;
        Box::pin(readable::list(&router, &access, prefix, after, limit)).await
    }
}

fn with_dead_letters(
    need: &Need<'_>,
    name: &str,
    settings: Option<&pb::QueueSettings>,
) -> Result<(), Fault> {
    need.name(name)?;
    let label = settings.and_then(|it| it.labels.as_ref()?.pairs.get(DetachedDeadLetter::LABEL));
    if let Some(detached) = label.and_then(|label| DetachedDeadLetter::parse(label)) {
        need.name(detached.queue)?;
    }
    match settings.map(|settings| settings.dead_letter_queue.as_str()) {
        None | Some("") => Ok(()),
        Some(other) => need.name(other),
    }
}
