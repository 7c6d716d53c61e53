//! Serves `PublishStream`.
//!
//! Invariant: at most [`MAX_PUBLISHING`] requests of a stream are under way; the next ones wait in its flow control.
//! A request without room in the node's pool is refused instead, because waiting would hold up its connection's keep-alives.

use std::sync::Arc;

use futures::{StreamExt as _, stream::FuturesUnordered};
use lockstep_proto::queue::v1::{self as pb, publish_stream_response::Outcome};
use prost::Message as _;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::{MAX_PUBLISHING, QueueServer};
use crate::{
    auth::{Access, Verb},
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    service::{
        queues::{
            publish::{Pipeline, failure, reserve},
            sqs,
        },
        recorder::subject::Subject,
    },
};

/// Serves a publish stream to its end: requests are carried out side by side, and answered as they are done.
pub(super) async fn publish_all(
    server: QueueServer,
    router: Arc<Router>,
    access: Access,
    mut requests: Streaming<pb::PublishStreamRequest>,
    answers: mpsc::Sender<Result<pb::PublishStreamResponse, Status>>,
) {
    let (pipeline, buffers) = (Pipeline::default(), server.entry.memory().buffers());
    let observer = server.entry.observer(&access);
    let mut under_way = FuturesUnordered::new();
    let (mut open, mut unreadable) = (true, None);
    while open || !under_way.is_empty() {
        tokio::select! {
            request = requests.message(), if open && under_way.len() < MAX_PUBLISHING => {
                let Ok(Some(request)) = request else {
                    unreadable = request.err().and_then(|status| Fault::undecodable(status.message()));
                    open = false;
                    continue;
                };
                let (server, router) = (&server, &router);
                let mut publish = request.publish.unwrap_or_default();
                sqs::correct_sender(&access, &mut publish.messages);
                let allowed = access.may(Verb::Publish, [publish.queue.as_str()]).and_then(|()| access.charge(&publish));
                let allowed = check_follows(request.follows, &publish).and(allowed);
                let allowed = allowed.and_then(|charge| reserve(&buffers, publish.encoded_len(), under_way.is_empty()).map(|room| (charge, room)));
                let place = pipeline.place(request.follows, publish.messages.last().map_or(0, |last| last.number));
                let timing = observer.begin("Publish", &Subject::messages(&publish.queue, publish.messages.len()));
                under_way.push(async move {
                    let _timing = timing;
                    let published = match allowed {
                        Ok(_charges) => server.publisher.publish_at(router, &server.queues, publish, Some(place)).await,
                        Err(fault) => Err(fault),
                    };
                    let outcome = match published {
                        Ok(published) => Outcome::Published(published),
                        Err(fault) => Outcome::Failure(failure(fault)),
                    };
                    pb::PublishStreamResponse {
                        request_id: request.request_id,
                        outcome: Some(outcome),
                        can_pipeline: true,
                    }
                });
            }
            Some(answer) = under_way.next() => {
                if answers.send(Ok(answer)).await.is_err() {
                    return;
                }
            }
            () = server.stop.cancelled() => {
                let fault = Fault::unavailable(Reason::ShuttingDown, "this node is stopping: go on at another");
                let _ = answers.send(Err(fault.into())).await;
                return;
            }
        }
    }
    if let Some(fault) = unreadable {
        let _ = answers.send(Err(fault.into())).await;
    }
}

fn check_follows(follows: u64, publish: &pb::PublishRequest) -> Result<(), Fault> {
    let is_numbered =
        || publish.producer_id != 0 && publish.messages.iter().all(|one| one.number != 0);
    if follows == 0 || is_numbered() {
        return Ok(());
    }
    let words = "needs producer_id, and a number on every message";
    Err(Fault::invalid("follows", words))
}
