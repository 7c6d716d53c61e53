//! Many session streams in one: each is a lane, and what is there at once travels in one message.
//!
//! Invariant: a lane behaves like a stream of its own. One that is slow, refused or over holds up no other.

mod inbox;
mod ready;

use std::{
    collections::HashMap,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker},
};

use futures::{Stream, StreamExt as _};
use lockstep_proto::lock::v1::{self as pb, session_request::Request};
use prost::Message as _;
use tokio::{sync::OwnedSemaphorePermit, task::coop::unconstrained};
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::{Status, Streaming};
use tonic_types::StatusExt as _;

use self::{
    inbox::Inbox,
    ready::{LaneWaker, Ready},
};
use super::stream::{SessionStream, Shared, stopping, undecodable};
use crate::{
    auth::{Access, Charge},
    error::fault::Fault,
    process::memory::{Permit, PermitKind},
};

/// Open lanes: as many as a connection may have streams.
const MAX_LANES: usize = 16_384;
/// What a lane takes, with the unread requests that its [`Inbox`] may always have.
const LANE_BYTES: usize = 8 << 10;
/// A message takes no more answers once it has so many bytes.
const MESSAGE_BYTES: usize = 32 << 10;
/// Messages that are read before the lanes run again.
const READS_PER_TURN: usize = 16;
/// Runs of lanes before other tasks get their turn.
const RUNS_PER_TURN: usize = 4_096;

/// A lane, until its client has been told of its end.
struct Lane {
    state: State,
    /// It counts against [`MAX_LANES`]: it was neither refused nor dropped, and has not overflowed.
    is_live: bool,
    waker: Arc<LaneWaker>,
    _seat: OwnedSemaphorePermit,
}

enum State {
    Open {
        answers: Box<SessionStream<Inbox>>,
        _counted: (Permit, Option<Charge>),
    },
    /// With the error, if the client is to hear one.
    Ending(Option<Box<Status>>),
}

impl Lane {
    /// The next answer; its last is an error, or none.
    fn run(&mut self) -> Poll<Option<Result<pb::SessionResponse, Status>>> {
        self.waker.runs();
        let answers = match &mut self.state {
            State::Open { answers, .. } => answers,
            State::Ending(status) => return Poll::Ready(status.take().map(|status| Err(*status))),
        };
        let waker = Waker::from(Arc::clone(&self.waker));
        // Tokio's budget would cut a message short after a few dozen answers.
        let next = pin!(unconstrained(answers.next())).poll(&mut Context::from_waker(&waker));
        if next.is_ready() {
            self.waker.queue();
        }
        next
    }
}

/// The answers of all lanes. Whoever reads them does the work.
pub struct Lanes {
    shared: Shared,
    access: Access,
    requests: Streaming<pb::SessionsRequest>,
    open: HashMap<u64, Lane>,
    /// How many of them are live.
    live: usize,
    ready: Arc<Ready>,
    stopped: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Lanes {
    pub(super) fn new(
        shared: Shared,
        access: Access,
        requests: Streaming<pb::SessionsRequest>,
    ) -> Self {
        Self {
            stopped: Box::pin(shared.stop.child_token().cancelled_owned()),
            shared,
            access,
            requests,
            open: HashMap::new(),
            live: 0,
            ready: Arc::default(),
        }
    }

    fn pass_on(&mut self, pb::LaneRequest { lane, request }: pb::LaneRequest) -> Result<(), Fault> {
        let part = request
            .as_ref()
            .and_then(|request| request.request.as_ref());
        if matches!(part, Some(Request::Attach(_))) && !self.open.contains_key(&lane) {
            self.begin(lane)?;
        }
        let Some(open) = self.open.get_mut(&lane) else {
            return Ok(());
        };
        open.waker.queue();
        let (true, State::Open { answers, .. }) = (open.is_live, &mut open.state) else {
            return Ok(());
        };
        match request.map(|request| {
            answers
                .requests
                .add(request, &self.shared.budget, &self.shared.buffers)
        }) {
            Some(true) => return Ok(()),
            // Its client then repeats what is unanswered.
            Some(false) => open.state = State::Ending(None),
            None => answers.requests.close(),
        }
        open.is_live = false;
        self.live -= 1;
        Ok(())
    }

    /// A lane counts as a stream, for its node and for its caller.
    fn count_lane(&self) -> Result<(Permit, Option<Charge>), Fault> {
        let Shared {
            buffers, budget, ..
        } = &self.shared;
        let permit =
            buffers.permit_within(&[&budget.few_sessions], PermitKind::Calls, LANE_BYTES)?;
        Ok((permit, self.access.stream()?))
    }

    fn begin(&mut self, lane: u64) -> Result<(), Fault> {
        let Ok(seat) = Arc::clone(&self.shared.budget.streams).try_acquire_owned() else {
            return Err(Fault::too_many_in_flight(MAX_LANES));
        };
        let counted = if self.live < MAX_LANES {
            self.count_lane()
        } else {
            Err(Fault::too_many_in_flight(MAX_LANES))
        };
        let is_live = counted.is_ok();
        self.live += usize::from(is_live);
        let state = match counted {
            Ok(counted) => {
                let (shared, access) = (self.shared.clone(), self.access.clone());
                State::Open {
                    answers: Box::new(SessionStream::new(shared, access, Inbox::default())),
                    _counted: counted,
                }
            }
            Err(fault) => State::Ending(Some(Box::new(fault.into()))),
        };
        let begun = Lane {
            state,
            is_live,
            waker: LaneWaker::new(lane, &self.ready),
            _seat: seat,
        };
        self.open.insert(lane, begun);
        Ok(())
    }

    /// The answers that are ready.
    fn gather(&mut self, cx: &Context<'_>) -> Vec<pb::LaneResponse> {
        self.ready.register(cx);
        let (mut responses, mut bytes) = (Vec::new(), 0);
        for _ in 0..RUNS_PER_TURN {
            let Some(lane) = self.ready.next() else {
                return responses;
            };
            let Some(Poll::Ready(told)) = self.open.get_mut(&lane).map(Lane::run) else {
                continue;
            };
            let next = answer(lane, told.transpose());
            if next.response.is_none()
                && let Some(ended) = self.open.remove(&lane)
            {
                self.live -= usize::from(ended.is_live);
            }
            bytes += next.encoded_len() + 1;
            responses.push(next);
            if bytes >= MESSAGE_BYTES {
                return responses;
            }
        }
        cx.waker().wake_by_ref();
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

fn answer(lane: u64, told: Result<Option<pb::SessionResponse>, Status>) -> pb::LaneResponse {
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
        response: told.ok().flatten(),
        error,
    }
}
