//! A client's stream of requests: they are carried out side by side, and answered as they are done.
//!
//! Whoever reads the answers does the work, so a hit is answered without a switch of tasks. When the client is gone, what
//! still waits is given up, because the client sends it again to another node.
//!
//! A stopping node first answers what it has begun, and then refuses what has arrived meanwhile. The client would have to
//! repeat an unanswered write, and the outcome of one on a busy key is soon forgotten.
//!
//! Invariant: each operation has its result in exactly one answer.

use std::{
    future::ready,
    iter, mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
    vec,
};

use bytes::Bytes;
use futures::{
    FutureExt as _, Stream, StreamExt as _,
    stream::{self, BoxStream, Flatten, SelectAll},
};
use lockstep_model::{Millis, cache::id::BootTime, page::MAX_PAGE_BYTES};
use lockstep_proto::cache::v1::{self as pb, execute_stream_response::Outcome, operation_result};
use tokio::time::{Sleep, sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::{Status, Streaming};

use super::{
    convert::{failure, result},
    execute::{Execution, begin, may_execute},
    writes::Numbered,
};
use crate::{
    auth::Access,
    error::fault::Fault,
    service::{
        cache::coherence::now,
        context::NodeContext,
        drain::stopping,
        recorder::{observer::Observer, subject::Subject},
    },
};

/// Requests of a stream that are under way; beyond, the client's next ones wait.
const MAX_EXECUTING: usize = 1_024;
/// How long a stream outlasts the node's stop. Less than the node waits for its connections, so the client hears why it ends.
const GRACE: Duration = Duration::from_millis(750);

/// Answers to one request that are ready. They leave before any other request goes on, so a client that does not read
/// holds the values of one request only.
type Ready = stream::Iter<vec::IntoIter<pb::ExecuteStreamResponse>>;

enum Phase {
    /// Until the node stops.
    Serving(Pin<Box<WaitForCancellationFutureOwned>>),
    /// For at most [`GRACE`].
    Stopping(Pin<Box<Sleep>>),
    /// The client was told that the node stops.
    Ended,
}

/// The answers.
pub(super) struct Executing {
    context: Arc<NodeContext>,
    access: Access,
    observer: Observer,
    opened: BootTime,
    /// None once the client has said all.
    requests: Option<Streaming<pb::ExecuteStreamRequest>>,
    under_way: Flatten<SelectAll<BoxStream<'static, Ready>>>,
    phase: Phase,
    /// Ends the stream, after all answers.
    unreadable: Option<Fault>,
}

impl Executing {
    pub(super) fn new(
        context: Arc<NodeContext>,
        (access, observer): (Access, Observer),
        requests: Streaming<pb::ExecuteStreamRequest>,
        stop: CancellationToken,
    ) -> Self {
        Self {
            context,
            access,
            observer,
            opened: now(),
            requests: Some(requests),
            under_way: SelectAll::new().flatten(),
            phase: Phase::Serving(Box::pin(stop.cancelled_owned())),
            unreadable: None,
        }
    }

    /// Takes the requests that are there.
    fn read(&mut self, cx: &mut Context<'_>) {
        while self.under_way.get_ref().len() < MAX_EXECUTING
            && let Some(requests) = &mut self.requests
            && let Poll::Ready(next) = requests.poll_next_unpin(cx)
        {
            if let Some(Ok(request)) = next {
                let answers = self.answers_to(request);
                self.under_way.get_mut().push(answers);
            } else {
                let status = next.and_then(Result::err);
                self.unreadable = status.and_then(|status| Fault::undecodable(status.message()));
                self.requests = None;
            }
        }
    }

    fn answers_to(&self, request: pb::ExecuteStreamRequest) -> BoxStream<'static, Ready> {
        let (request_id, allow_parts) = (request.request_id, request.allow_parts);
        let sent = sent_at(self.opened, request.sent_ms);
        let execute = request.execute.unwrap_or_default();
        let allowed = may_execute(&self.access, &execute);
        let allowed = allowed.and_then(|()| self.access.charge(&execute));
        let (context, access) = (Arc::clone(&self.context), self.access.clone());
        let subject = Subject::keys(&execute.namespace, &execute.operations);
        let timing = self.observer.begin("Execute", &subject);
        let held = allowed.map(|charge| (charge, timing));
        let begun =
            async move { Ok::<_, Fault>((held?, begin(&context, &access, execute, sent).await?)) };
        let answers = begun.map(move |begun| match begun {
            Ok((held, execution)) => answers(request_id, execution, allow_parts, held),
            Err(fault) => {
                let refusal = answer(request_id, Outcome::Failure(failure(fault)), Vec::new());
                stream::once(ready(stream::iter(vec![refusal]))).boxed()
            }
        });
        answers.flatten_stream().boxed()
    }

    fn poll_serving(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<pb::ExecuteStreamResponse, Status>>> {
        self.read(cx);
        match self.under_way.poll_next_unpin(cx) {
            Poll::Ready(Some(answer)) => return Poll::Ready(Some(Ok(answer))),
            Poll::Ready(None) if self.requests.is_none() => {
                return Poll::Ready(self.unreadable.take().map(|fault| Err(fault.into())));
            }
            Poll::Ready(None) | Poll::Pending => {}
        }
        // Requests that have ended just now may have made room for more.
        let before = (self.under_way.get_ref().len(), self.requests.is_some());
        self.read(cx);
        if before != (self.under_way.get_ref().len(), self.requests.is_some()) {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl Stream for Executing {
    type Item = Result<pb::ExecuteStreamResponse, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if let Phase::Serving(stop) = &mut this.phase
            && stop.poll_unpin(cx).is_ready()
        {
            this.phase = Phase::Stopping(Box::pin(sleep(GRACE)));
        }
        let next = match &mut this.phase {
            Phase::Serving(_) => this.poll_serving(cx),
            Phase::Stopping(grace) => {
                let last = match grace.poll_unpin(cx) {
                    Poll::Ready(()) => Poll::Ready(None),
                    Poll::Pending => poll_last(&mut this.under_way, this.requests.as_mut(), cx),
                };
                if matches!(last, Poll::Ready(None)) {
                    this.phase = Phase::Ended;
                }
                last.map(|last| Some(last.ok_or_else(|| Status::from(stopping()))))
            }
            Phase::Ended => Poll::Ready(None),
        };
        next.map_ok(|answer| pb::ExecuteStreamResponse {
            now_ms: now().since(this.opened).0,
            ..answer
        })
    }
}

/// The next answer of a stopping node. Refusals come last, because a client may leave at the first.
fn poll_last(
    under_way: &mut (impl Stream<Item = pb::ExecuteStreamResponse> + Unpin),
    requests: Option<&mut (impl Stream<Item = Result<pb::ExecuteStreamRequest, Status>> + Unpin)>,
    cx: &mut Context<'_>,
) -> Poll<Option<pb::ExecuteStreamResponse>> {
    let next = under_way.poll_next_unpin(cx);
    if !matches!(next, Poll::Ready(None)) {
        return next;
    }
    let Some(Poll::Ready(Some(Ok(request)))) = requests.map(|it| it.poll_next_unpin(cx)) else {
        return Poll::Ready(None);
    };
    let refusal = Outcome::Failure(failure(stopping()));
    Poll::Ready(Some(answer(request.request_id, refusal, Vec::new())))
}

/// When a client sent a message, or earlier. The client counts from after the stream was `opened` here: so a message is
/// never taken to be younger than it is, and the clocks of two machines need not agree.
fn sent_at(opened: BootTime, sent_ms: Option<u64>) -> BootTime {
    let now = now();
    sent_ms.map_or(now, |sent| opened.plus(Millis(sent)).min(now))
}

/// The answers to a request that has begun. `held` is kept until the last.
fn answers(
    request_id: u64,
    execution: Execution,
    allow_parts: bool,
    held: impl Send + 'static,
) -> BoxStream<'static, Ready> {
    let Execution {
        count,
        done,
        waiting,
        routing,
        timer,
    } = execution;
    let held = (held, timer);
    let to_answer = move |mut part: Vec<Numbered>| {
        let _until_the_last = &held;
        part.sort_unstable_by_key(|(index, _)| *index);
        let part = part.into_iter().map(|(index, done)| (index, result(done)));
        let (mut indexes, results): (Vec<_>, Vec<_>) = part.unzip();
        if indexes.len() == count {
            indexes.clear();
        }
        let routing = Some(routing);
        let executed = Outcome::Executed(pb::ExecuteResponse { results, routing });
        answer(request_id, executed, indexes)
    };
    let to_answers = move |results: Vec<Numbered>| {
        stream::iter(match allow_parts {
            true => parts(results).map(&to_answer).collect(),
            false => vec![to_answer(results)],
        })
    };
    let Some(waiting) = waiting else {
        return stream::once(ready(to_answers(done))).boxed();
    };
    let all = stream::iter(done).chain(waiting);
    if allow_parts {
        all.ready_chunks(count).map(to_answers).boxed()
    } else {
        all.collect::<Vec<_>>()
            .map(to_answers)
            .into_stream()
            .boxed()
    }
}

/// Cuts results into parts that end with the value that takes them over [`MAX_PAGE_BYTES`]. A message that is too large for
/// the node or the client would end the stream, and leave all its other operations in doubt.
fn parts(mut rest: Vec<Numbered>) -> impl Iterator<Item = Vec<Numbered>> {
    iter::from_fn(move || {
        let mut bytes = 0;
        let last = rest.iter().position(|(_, result)| {
            if let Ok(operation_result::Result::Get(got)) = result {
                bytes += got.value.as_ref().map_or(0, Bytes::len);
            }
            bytes > MAX_PAGE_BYTES
        });
        let later = last.map(|last| rest.split_off(last + 1));
        Some(mem::replace(&mut rest, later.unwrap_or_default())).filter(|part| !part.is_empty())
    })
}

const fn answer(request_id: u64, outcome: Outcome, indexes: Vec<u32>) -> pb::ExecuteStreamResponse {
    pb::ExecuteStreamResponse {
        request_id,
        outcome: Some(outcome),
        now_ms: 0,
        indexes,
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn a_stopping_node_answers_what_it_has_begun_and_then_refuses_the_rest() {
        let (finish, begun) = oneshot::channel();
        let mut under_way = stream::once(begun).map(Result::unwrap);
        let unread = pb::ExecuteStreamRequest {
            request_id: 2,
            ..pb::ExecuteStreamRequest::default()
        };
        let mut requests = stream::iter([Ok(unread)]).chain(stream::pending());
        let mut cx = Context::from_waker(Waker::noop());
        let mut next = || poll_last(&mut under_way, Some(&mut requests), &mut cx);
        assert_eq!(next(), Poll::Pending);

        let done = answer(
            1,
            Outcome::Executed(pb::ExecuteResponse::default()),
            Vec::new(),
        );
        finish.send(done.clone()).unwrap();
        assert_eq!(next(), Poll::Ready(Some(done)));
        let refused = answer(2, Outcome::Failure(failure(stopping())), Vec::new());
        assert_eq!(next(), Poll::Ready(Some(refused)));
        assert_eq!(next(), Poll::Ready(None));
    }
}
