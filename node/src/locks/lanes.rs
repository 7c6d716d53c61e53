//! Many session streams in one: each is a lane, and what is there at once travels in one message.
//!
//! Invariant: a lane behaves like a stream of its own. One that is slow, refused or over holds up no other.

use std::{
    collections::HashMap,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};

use futures::{
    Stream, StreamExt as _,
    stream::{AbortHandle, Abortable, BoxStream, SelectAll, once},
};
use lockstep_proto::lock::v1::{self as pb, session_request::Request};
use prost::Message as _;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    task::coop::unconstrained,
};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::{Status, Streaming};
use tonic_types::StatusExt as _;

use super::{
    service::LockServer,
    stream::{serve, stopping, undecodable},
};
use crate::{access::Access, fault::Fault, router::Router, transport::origin::Budget};

/// Open lanes: as many as a connection may have streams.
const MAX_LANES: usize = 16_384;
/// Bytes of unread requests that a lane may have although others have used up the connection's budget.
const OWN_BYTES: usize = 2 << 10;
/// What such a request takes beside its encoding.
const REQUEST_OVERHEAD: usize = 256;
/// A message takes no more answers once it has so many bytes.
const MESSAGE_BYTES: usize = 32 << 10;
/// Messages that are read before the lanes run again.
const READS_PER_TURN: usize = 16;

struct Lane {
    /// Boxed, because a channel allocates room for 32 at a time, and most lanes hold one.
    requests: mpsc::UnboundedSender<(Box<pb::SessionRequest>, OwnedSemaphorePermit)>,
    unread: Arc<Semaphore>,
    abort: AbortHandle,
}

/// The answers of all lanes. Whoever reads them does the work.
pub struct Lanes {
    server: LockServer,
    router: Arc<Router>,
    access: Access,
    requests: Streaming<pb::SessionsRequest>,
    open: HashMap<u64, Lane>,
    budget: Arc<Budget>,
    answers: SelectAll<BoxStream<'static, pb::LaneResponse>>,
    stopped: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Lanes {
    pub(super) fn new(
        server: LockServer,
        router: Arc<Router>,
        access: Access,
        budget: Arc<Budget>,
        requests: Streaming<pb::SessionsRequest>,
    ) -> Self {
        Self {
            stopped: Box::pin(server.stop.child_token().cancelled_owned()),
            server,
            router,
            access,
            requests,
            open: HashMap::new(),
            budget,
            answers: SelectAll::new(),
        }
    }

    fn pass_on(&mut self, pb::LaneRequest { lane, request }: pb::LaneRequest) -> Result<(), Fault> {
        let Some(request) = request else {
            self.open.remove(&lane);
            return Ok(());
        };
        if matches!(request.request, Some(Request::Attach(_))) && !self.open.contains_key(&lane) {
            self.begin(lane)?;
        }
        let bytes = u32::try_from(request.encoded_len() + REQUEST_OVERHEAD).unwrap_or(u32::MAX);
        let Some(open) = self.open.get(&lane) else {
            return Ok(());
        };
        let room = [&open.unread, &self.budget.unread]
            .into_iter()
            .find_map(|unread| Arc::clone(unread).try_acquire_many_owned(bytes).ok());
        if room.is_none_or(|room| open.requests.send((Box::new(request), room)).is_err()) {
            // It ends, or has ended; its client then repeats what is unanswered.
            open.abort.abort();
            self.open.remove(&lane);
        }
        Ok(())
    }

    fn begin(&mut self, lane: u64) -> Result<(), Fault> {
        let Ok(seat) = Arc::clone(&self.budget.streams).try_acquire_owned() else {
            return Err(Fault::too_many_in_flight(MAX_LANES));
        };
        let counted = if self.open.len() < MAX_LANES {
            self.access.stream()
        } else {
            Err(Fault::too_many_in_flight(MAX_LANES))
        };
        let counted = match counted {
            Ok(counted) => counted,
            Err(fault) => {
                let refusal = once(async move {
                    drop(seat);
                    answer(lane, Err(fault.into()))
                });
                self.answers.push(refusal.boxed());
                return Ok(());
            }
        };
        let (open, requests) = mpsc::unbounded_channel();
        let (abort, aborted) = AbortHandle::new_pair();
        let open = Lane {
            requests: open,
            unread: Arc::new(Semaphore::new(OWN_BYTES)),
            abort,
        };
        self.open.insert(lane, open);
        let requests = UnboundedReceiverStream::new(requests).map(|(request, _room)| Ok(*request));
        let requests = requests.chain(once(async {
            Err(Status::cancelled("the lane was dropped"))
        }));
        let LockServer {
            ends, owners, stop, ..
        } = self.server.clone();
        let answers = serve(
            Arc::clone(&self.router),
            self.access.clone(),
            requests.boxed(),
            ends,
            owners,
            stop.child_token(),
        );
        let end = once(async move {
            drop((counted, seat));
            pb::LaneResponse {
                lane,
                response: None,
                error: None,
            }
        });
        self.answers.push(
            Abortable::new(answers, aborted)
                .map(move |told| answer(lane, told))
                .chain(end)
                .boxed(),
        );
        Ok(())
    }

    /// The answers that are ready.
    fn gather(&mut self, cx: &mut Context<'_>) -> Vec<pb::LaneResponse> {
        let (mut responses, mut bytes) = (Vec::new(), 0);
        // Tokio's budget would cut a message short after a few dozen answers.
        while bytes < MESSAGE_BYTES
            && let Poll::Ready(Some(next)) = pin!(unconstrained(self.answers.next())).poll(cx)
        {
            if next.response.is_none() {
                self.open.remove(&next.lane);
            }
            bytes += next.encoded_len() + 1;
            responses.push(next);
        }
        responses
    }
}

impl Stream for Lanes {
    type Item = Result<pb::SessionsResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.stopped.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Some(Err(stopping())));
        }
        for reads in 1..=READS_PER_TURN {
            match self.requests.poll_next_unpin(cx) {
                Poll::Pending => break,
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Ready(Some(Err(status))) => {
                    return Poll::Ready(undecodable(&status).map(Err));
                }
                Poll::Ready(Some(Ok(message))) => {
                    for request in message.requests {
                        self.pass_on(request)?;
                    }
                }
            }
            if reads == READS_PER_TURN {
                cx.waker().wake_by_ref();
            }
        }
        let responses = self.gather(cx);
        if responses.is_empty() {
            return Poll::Pending;
        }
        Poll::Ready(Some(Ok(pb::SessionsResponse { responses })))
    }
}

fn answer(lane: u64, told: Result<pb::SessionResponse, Status>) -> pb::LaneResponse {
    let error = told.as_ref().err().map(|status| {
        let (reason, metadata) = status
            .get_details_error_info()
            .map(|info| (info.reason, info.metadata))
            .unwrap_or_default();
        let retry = status
            .get_details_retry_info()
            .and_then(|info| u64::try_from(info.retry_delay?.as_millis()).ok());
        pb::OperationError {
            code: status.code().into(),
            reason,
            message: status.message().to_owned(),
            metadata,
            retry_after_ms: retry.unwrap_or_default(),
        }
    });
    pb::LaneResponse {
        lane,
        response: told.ok(),
        error,
    }
}
