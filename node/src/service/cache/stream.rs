//! A client's stream of requests: they are carried out side by side, and answered as they are done.
//!
//! Whoever reads the answers does the work, so a hit is answered without a switch of tasks. When the client is gone, what
//! still waits is given up, because the client sends it again to another node.
//!
//! Invariant: each operation has its result in exactly one answer.

use std::{
    future::ready,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{
    FutureExt as _, Stream, StreamExt as _,
    stream::{self, BoxStream, FuturesUnordered, SelectAll},
};
use lockstep_model::{Millis, cache::id::BootTime};
use lockstep_proto::cache::v1::{self as pb, execute_stream_response::Outcome};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::{Status, Streaming};

use super::{
    convert::failure,
    execute::{Execution, begin, may_execute, result},
    here::Begun,
};
use crate::{
    auth::Access,
    error::{fault::Fault, reason::Reason},
    service::{cache::coherence::now, context::NodeContext},
};

/// Requests of a stream that are under way; beyond, the client's next ones wait.
const MAX_EXECUTING: usize = 1_024;

/// Results of a request, each with the index of its operation.
type Part = Vec<(u32, pb::OperationResult)>;

/// The answers.
pub(super) struct Executing {
    context: Arc<NodeContext>,
    access: Access,
    opened: BootTime,
    /// None once the client has said all.
    requests: Option<Streaming<pb::ExecuteStreamRequest>>,
    under_way: SelectAll<BoxStream<'static, pb::ExecuteStreamResponse>>,
    /// None once the client was told that the node stops.
    stop: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    /// Ends the stream, after all answers.
    unreadable: Option<Fault>,
}

impl Executing {
    pub(super) fn new(
        context: Arc<NodeContext>,
        access: Access,
        requests: Streaming<pb::ExecuteStreamRequest>,
        stop: CancellationToken,
    ) -> Self {
        Self {
            context,
            access,
            opened: now(),
            requests: Some(requests),
            under_way: SelectAll::new(),
            stop: Some(Box::pin(stop.cancelled_owned())),
            unreadable: None,
        }
    }

    /// Takes the requests that are there.
    fn read(&mut self, cx: &mut Context<'_>) {
        while self.under_way.len() < MAX_EXECUTING
            && let Some(requests) = &mut self.requests
            && let Poll::Ready(next) = requests.poll_next_unpin(cx)
        {
            if let Some(Ok(request)) = next {
                let answers = self.answers_to(request);
                self.under_way.push(answers);
            } else {
                let status = next.and_then(Result::err);
                self.unreadable = status.and_then(|status| Fault::undecodable(status.message()));
                self.requests = None;
            }
        }
    }

    fn answers_to(
        &self,
        request: pb::ExecuteStreamRequest,
    ) -> BoxStream<'static, pb::ExecuteStreamResponse> {
        let (request_id, allow_parts) = (request.request_id, request.allow_parts);
        let sent = sent_at(self.opened, request.sent_ms);
        let execute = request.execute.unwrap_or_default();
        let allowed = may_execute(&self.access, &execute);
        let allowed = allowed.and_then(|()| self.access.charge(&execute));
        let context = Arc::clone(&self.context);
        let begun =
            async move { Ok::<_, Fault>((allowed?, begin(&context, execute, sent).await?)) };
        let answers = begun.map(move |begun| match begun {
            Ok((charge, execution)) => answers(request_id, execution, allow_parts, charge),
            Err(fault) => {
                let refusal = answer(request_id, Outcome::Failure(failure(fault)), Vec::new());
                stream::once(ready(refusal)).boxed()
            }
        });
        answers.flatten_stream().boxed()
    }
}

impl Stream for Executing {
    type Item = Result<pb::ExecuteStreamResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(stop) = &mut self.stop else {
            return Poll::Ready(None);
        };
        if stop.poll_unpin(cx).is_ready() {
            self.stop = None;
            let words = "this node is stopping: go on at another";
            let fault = Fault::unavailable(Reason::ShuttingDown, words);
            return Poll::Ready(Some(Err(fault.into())));
        }
        self.read(cx);
        match self.under_way.poll_next_unpin(cx) {
            Poll::Ready(Some(mut answer)) => {
                answer.now_ms = now().since(self.opened).0;
                return Poll::Ready(Some(Ok(answer)));
            }
            Poll::Ready(None) if self.requests.is_none() => {
                return Poll::Ready(self.unreadable.take().map(|fault| Err(fault.into())));
            }
            Poll::Ready(None) | Poll::Pending => {}
        }
        // Requests that have ended just now may have made room for more.
        let before = (self.under_way.len(), self.requests.is_some());
        self.read(cx);
        if before != (self.under_way.len(), self.requests.is_some()) {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

/// When a client sent a message, or earlier. The client counts from after the stream was `opened` here: so a message is
/// never taken to be younger than it is, and the clocks of two machines need not agree.
fn sent_at(opened: BootTime, sent_ms: Option<u64>) -> BootTime {
    let now = now();
    sent_ms.map_or(now, |sent| opened.plus(Millis(sent)).min(now))
}

/// The answers to a request that has begun. `charge` is kept until the last.
fn answers(
    request_id: u64,
    execution: Execution,
    allow_parts: bool,
    charge: impl Send + 'static,
) -> BoxStream<'static, pb::ExecuteStreamResponse> {
    let Execution {
        operations,
        routing,
        timer,
    } = execution;
    let count = operations.len();
    let (mut done, waiting) = (Part::with_capacity(count), FuturesUnordered::new());
    for (index, begun) in (0..).zip(operations) {
        match begun {
            Begun::Done(outcome) => done.push((index, result(outcome))),
            Begun::Waiting(..) | Begun::Remote(_) => {
                waiting.push(begun.result().map(move |it| (index, result(it))));
            }
        }
    }
    let held = (charge, timer);
    let to_answer = move |mut part: Part| {
        let _until_the_last = &held;
        part.sort_unstable_by_key(|(index, _)| *index);
        let (mut indexes, results): (Vec<_>, Vec<_>) = part.into_iter().unzip();
        if indexes.len() == count {
            indexes.clear();
        }
        let routing = Some(routing);
        let executed = Outcome::Executed(pb::ExecuteResponse { results, routing });
        answer(request_id, executed, indexes)
    };
    if waiting.is_empty() {
        return stream::once(ready(to_answer(done))).boxed();
    }
    let all = stream::iter(done).chain(waiting);
    if allow_parts {
        all.ready_chunks(count).map(to_answer).boxed()
    } else {
        all.collect::<Part>().map(to_answer).into_stream().boxed()
    }
}

const fn answer(request_id: u64, outcome: Outcome, indexes: Vec<u32>) -> pb::ExecuteStreamResponse {
    pb::ExecuteStreamResponse {
        request_id,
        outcome: Some(outcome),
        now_ms: 0,
        indexes,
    }
}
