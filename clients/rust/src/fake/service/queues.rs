//! The queue service of a fake node.
//!
//! Invariant: as in [`super`].

use std::collections::HashMap;

use lockstep_proto::queue::v1::{
    self as queue, ConsumeRequest, ConsumeResponse, DeliveriesSettled, Failure, OpenConsumer,
    PublishResponse, PublishStreamRequest, PublishStreamResponse, consume_request::Request,
    consume_response::Response, publish_stream_response::Outcome,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::{Answered, Node, status};
use crate::fake::{
    Fault, STREAM_QUEUE, State,
    queues::{FakeQueue, Stream, failure},
};

fn no_queue() -> Status {
    status(
        Code::NotFound,
        "QUEUE_NOT_FOUND",
        "there is no such queue",
        HashMap::new(),
    )
}

fn refused(failure: Failure) -> Status {
    let code = Code::from_i32(failure.code);
    status(code, &failure.reason, &failure.message, failure.metadata)
}

fn shown(name: &str, found: &FakeQueue) -> queue::Queue {
    queue::Queue {
        name: name.to_owned(),
        settings: Some(found.settings.clone()),
        revision: found.revision,
        manager: String::new(),
    }
}

impl Node {
    /// Does something with a queue, and tells those who wait for a change.
    fn with_queue<T>(
        &self,
        name: &str,
        work: impl FnOnce(&mut FakeQueue) -> Result<T, Status>,
    ) -> Answered<T> {
        let mut state = self.shared.state.lock();
        let found = state.queues.by_name.get_mut(name).ok_or_else(no_queue)?;
        let done = work(found)?;
        drop(state);
        self.shared.changed();
        Ok(done)
    }

    /// Answers a request to publish; an error ends its stream, and none leaves it unanswered.
    fn publish_one(&self, request: PublishStreamRequest) -> Result<Option<Outcome>, ()> {
        let publish = request.publish.unwrap_or_default();
        let mut state = self.shared.state.lock();
        let queues = &mut state.queues;
        queues.publishes.push((self.node, publish.clone()));
        let outcome = match queues.publish_faults.pop_front() {
            Some(Fault::Ignore) => return Ok(None),
            Some(Fault::LoseRequest) => return Err(()),
            Some(Fault::Refuse(code, reason)) => Outcome::Failure(failure(code, reason)),
            Some(Fault::LoseAnswer) => {
                let _lost = queues.publish(publish);
                return Err(());
            }
            None => match queues.publish(publish) {
                Ok(results) => Outcome::Published(PublishResponse { results }),
                Err(failure) => Outcome::Failure(failure),
            },
        };
        Ok(Some(outcome))
    }

    /// Takes what a consumer says; an error ends its stream.
    fn hear(&self, open: &OpenConsumer, request: Request) -> Result<Option<Response>, ()> {
        let mut state = self.shared.state.lock();
        let State { queues, .. } = &mut *state;
        match request {
            Request::Open(_) => Err(()),
            Request::Credit(credit) => {
                queues.set_credit(&open.queue, open.consumer_id, credit.credit);
                Ok(None)
            }
            Request::Settle(settle) => {
                let results = match queues.settle_faults.pop_front() {
                    Some(Fault::Ignore) => return Ok(None),
                    Some(Fault::LoseRequest) => return Err(()),
                    Some(Fault::LoseAnswer) => {
                        queues.settle(&open.queue, &settle.settlements);
                        return Err(());
                    }
                    Some(Fault::Refuse(code, reason)) => {
                        let refused = settle.settlements.iter().map(|_| queue::SettleResult {
                            failure: Some(failure(code, reason)),
                        });
                        refused.collect()
                    }
                    None => queues.settle(&open.queue, &settle.settlements),
                };
                Ok(Some(Response::Settled(DeliveriesSettled {
                    request_id: settle.request_id,
                    results,
                })))
            }
        }
    }

    async fn serve_consumer(
        self,
        open: OpenConsumer,
        stream: u64,
        mut inbound: Streaming<ConsumeRequest>,
        outbound: mpsc::WeakSender<Result<ConsumeResponse, Status>>,
    ) {
        loop {
            let message = inbound.message().await;
            let Ok(Some(message)) = message else {
                if message.is_ok() {
                    let mut state = self.shared.state.lock();
                    state.queues.leave(&open.queue, open.consumer_id, stream);
                }
                break;
            };
            let heard = message
                .request
                .map_or(Err(()), |request| self.hear(&open, request));
            match (heard, outbound.upgrade()) {
                (Ok(response @ Some(_)), Some(outbound)) => {
                    let _full = outbound.try_send(Ok(ConsumeResponse { response }));
                }
                (Ok(None), Some(_)) => {}
                (Err(()), _) | (_, None) => {
                    let mut state = self.shared.state.lock();
                    state.queues.drop_streams(|node| node == self.node);
                    break;
                }
            }
            self.shared.changed();
        }
        self.shared.changed();
    }
}

impl Node {
    pub(super) fn create_queue(
        &self,
        request: queue::CreateQueueRequest,
    ) -> Answered<queue::CreateQueueResponse> {
        let settings = request.settings.unwrap_or_default();
        let mut state = self.shared.state.lock();
        let found = state.queues.by_name.entry(request.name.clone());
        let found = found.or_insert_with(|| FakeQueue::new(settings.clone()));
        if found.settings != settings {
            let words = "a queue of this name exists with other settings";
            return Err(status(
                Code::AlreadyExists,
                "QUEUE_EXISTS",
                words,
                HashMap::new(),
            ));
        }
        Ok(queue::CreateQueueResponse {
            queue: Some(shown(&request.name, found)),
        })
    }

    pub(super) fn update_queue(
        &self,
        request: queue::UpdateQueueRequest,
    ) -> Answered<queue::UpdateQueueResponse> {
        self.with_queue(&request.name, |found| {
            if request.expected_revision != found.revision {
                let words = "the queue has changed";
                let code = Code::FailedPrecondition;
                return Err(status(code, "OTHER_REVISION", words, HashMap::new()));
            }
            found.settings = request.settings.unwrap_or_default();
            found.revision += 1;
            found.deliver();
            Ok(queue::UpdateQueueResponse {
                queue: Some(shown(&request.name, found)),
            })
        })
    }

    pub(super) fn delete_queue(
        &self,
        request: queue::DeleteQueueRequest,
    ) -> Answered<queue::DeleteQueueResponse> {
        let queues = &mut self.shared.state.lock().queues.by_name;
        let found = queues.get(&request.name).ok_or_else(no_queue)?;
        if request.if_empty && !found.messages.is_empty() {
            let words = "the queue holds messages";
            let code = Code::FailedPrecondition;
            return Err(status(code, "QUEUE_NOT_EMPTY", words, HashMap::new()));
        }
        queues.remove(&request.name);
        Ok(queue::DeleteQueueResponse {})
    }

    pub(super) fn get_queue(
        &self,
        request: queue::GetQueueRequest,
    ) -> Answered<queue::GetQueueResponse> {
        let name = request.name;
        self.with_queue(&name, |found| {
            let (ready, in_flight, dead) = found.counts();
            Ok(queue::GetQueueResponse {
                queue: Some(shown(&name, found)),
                partitions: vec![queue::PartitionInfo {
                    partition: 0,
                    shard: 1,
                    ready,
                    in_flight,
                    dead,
                    consumers: found.consumer_count(),
                    oldest_age_ms: if ready + in_flight > 0 { 65_000 } else { 0 },
                    totals: Some(queue::PartitionTotals {
                        published: found.last,
                        acknowledged: found.acked,
                        ..queue::PartitionTotals::default()
                    }),
                    ..queue::PartitionInfo::default()
                }],
                ..Default::default()
            })
        })
    }

    pub(super) fn list_queues(
        &self,
        request: queue::ListQueuesRequest,
    ) -> Answered<queue::ListQueuesResponse> {
        let state = self.shared.state.lock();
        let names = state.queues.by_name.iter();
        let names = names.filter(|(name, _)| **name > request.page_token);
        let mut queues: Vec<_> = names.map(|(name, found)| shown(name, found)).collect();
        let more = queues.len() > request.page_size as usize;
        queues.truncate(request.page_size as usize);
        let last = queues.last().filter(|_| more);
        Ok(queue::ListQueuesResponse {
            next_page_token: last.map(|last| last.name.clone()).unwrap_or_default(),
            queues,
        })
    }

    pub(super) async fn publish_stream(
        self,
        mut inbound: Streaming<PublishStreamRequest>,
    ) -> Answered<ReceiverStream<Result<PublishStreamResponse, Status>>> {
        let (outbound, answers) = mpsc::channel(STREAM_QUEUE);
        let node = self;
        tokio::spawn(async move {
            while let Ok(Some(request)) = inbound.message().await {
                let request_id = request.request_id;
                let answered = node.check_up().map_err(drop);
                let answered = answered.and_then(|()| node.publish_one(request));
                node.shared.changed();
                let Ok(outcome) = answered else {
                    return;
                };
                if outcome.is_some() {
                    let answer = PublishStreamResponse {
                        request_id,
                        outcome,
                        can_pipeline: false,
                    };
                    let _full_or_gone = outbound.try_send(Ok(answer));
                }
            }
        });
        Ok(ReceiverStream::new(answers))
    }

    pub(super) async fn consume(
        self,
        mut inbound: Streaming<ConsumeRequest>,
    ) -> Answered<ReceiverStream<Result<ConsumeResponse, Status>>> {
        let first = inbound.message().await?;
        let Some(Request::Open(open)) = first.and_then(|first| first.request) else {
            return Err(Status::invalid_argument("a stream begins with `open`"));
        };
        let (outbound, answers) = mpsc::channel(STREAM_QUEUE);
        let weak = outbound.downgrade();
        let mut state = self.shared.state.lock();
        let id = state.next_stream;
        state.next_stream += 1;
        state.queues.opens.push((self.node, open.clone()));
        let stream = Stream {
            node: self.node,
            id,
            outbound,
        };
        state.queues.attach(&open, stream).map_err(refused)?;
        drop(state);
        self.shared.changed();
        tokio::spawn(self.clone().serve_consumer(open, id, inbound, weak));
        Ok(ReceiverStream::new(answers))
    }

    pub(super) fn peek(&self, request: queue::PeekRequest) -> Answered<queue::PeekResponse> {
        self.with_queue(&request.queue, |found| {
            Ok(queue::PeekResponse {
                messages: found.peek(request.after_sequence, request.limit as usize),
            })
        })
    }

    pub(super) fn purge(&self, request: queue::PurgeRequest) -> Answered<queue::PurgeResponse> {
        self.with_queue(&request.queue, |found| {
            let before = found.messages.len();
            found
                .messages
                .retain(|_, message| message.dead || message.lease.is_some());
            let messages = (before - found.messages.len()) as u64;
            Ok(queue::PurgeResponse { messages })
        })
    }

    pub(super) fn redrive(
        &self,
        request: queue::RedriveRequest,
    ) -> Answered<queue::RedriveResponse> {
        self.with_queue(&request.queue, |found| {
            let mut messages = 0;
            for message in found.messages.values_mut().filter(|message| message.dead) {
                message.dead = false;
                message.attempts = 0;
                messages += 1;
            }
            found.deliver();
            Ok(queue::RedriveResponse {
                messages,
                ..queue::RedriveResponse::default()
            })
        })
    }
}
