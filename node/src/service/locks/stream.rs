//! The session stream: keep-alives, pipelined operations, pushed grants.
//!
//! Invariant: operations are proposed in order of arrival, and answered as their results come. The
//! end of a stream ends nothing else: a blocked operation stays blocked, and whoever repeats it
//! gets its answer. Only the loss of its right [cancels](super::waiter) it.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::{Future, FutureExt as _, Stream, StreamExt as _, stream::FuturesUnordered};
use lockstep_model::{
    Command, Reply, Serial, SessionCommand, SessionId, SessionReply, ShardId,
    request::{AckedRanges, MAX_RANGES_PER_REQUEST, RequestId, SerialRange},
};
use lockstep_proto::lock::v1 as pb;
use prost::Message as _;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    cycle, operation,
    owner::Owners,
    properties::{keeps_or_releases, may_block, names_of, shards_of, span_of},
    unanswered::{Class, Unanswered},
    waiter::Waiter,
};
use crate::{
    auth::{Access, Authorizer, Right, Urgency, Verb},
    cluster::router::{RouteError, Router, unexpected},
    error::{fault::Fault, reason::Reason},
    net::transport::origin::Budget,
    process::memory::{Buffers, Permit},
    service::{
        locks::session_ends::SessionEnds,
        recorder::{observer::Observer, subject::Subject},
    },
};

/// Unanswered operations allowed on one stream: as many as the state machine keeps answers for.
const MAX_PENDING: usize = 4_096;
/// What is pending beside them: the waits for the node's stop and for the session's end.
const WAITS: usize = 2;

type Pending = Pin<Box<dyn Future<Output = Event> + Send>>;

/// Something that a future of this stream has finished with.
enum Event {
    Attached(SessionId, pb::StreamAttached),
    Answer(pb::session_response::Response),
    Ended(Fault),
    Failed(Status),
    Nothing,
}

/// What the streams of a connection share.
#[derive(Clone)]
pub struct Shared {
    /// Where operations go.
    pub router: Arc<Router>,
    /// Tells when a session is over.
    pub ends: SessionEnds,
    /// Tells whose a session is.
    pub owners: Owners,
    /// Knows the callers' rights.
    pub authorizer: Authorizer,
    /// Cancelled when the node stops.
    pub stop: CancellationToken,
    /// Admits lanes and operations.
    pub buffers: Buffers,
    /// The connection's bounds.
    pub budget: Arc<Budget>,
    /// Samples and times operations.
    pub observer: Observer,
}

/// The first message names the session.
async fn attach(shared: Shared, access: Access, attach: pb::AttachStream) -> Result<Event, Status> {
    let Shared { router, owners, .. } = &shared;
    let session = session_id(attach.session_id)?;
    owners
        .check(router, &access, session, &attach.session_secret)
        .await?;
    let attached = if attach.resume {
        resume(router, session).await?
    } else {
        let ttl = router.keep_alive(session).await.map_err(Fault::from)?;
        pb::StreamAttached {
            ttl_ms: ttl.0,
            epoch: 0,
        }
    };
    Ok(Event::Attached(session, attached))
}

async fn end_of(session: SessionId, shared: Shared) -> Event {
    let refusal = shared.ends.of(session, &shared.router, &shared.stop).await;
    Event::Ended(refusal.into())
}

pub(super) fn stopping() -> Status {
    Fault::unavailable(Reason::ShuttingDown, "this node is stopping: use another").into()
}

const fn answer(response: pb::session_response::Response) -> pb::SessionResponse {
    pb::SessionResponse {
        response: Some(response),
    }
}

/// The answers to a stream of requests, until it ends or the node stops. Whoever reads them does the work, so a client
/// that reads none is served no further.
pub struct SessionStream<Requests> {
    shared: Shared,
    access: Access,
    pub(super) requests: Requests,
    /// The unanswered requests and the [`WAITS`], each polled only when it wakes.
    pending: FuturesUnordered<Pending>,
    counted: Unanswered,
    /// The shards in which an operation may be waiting, so that a cancellation need not ask all of
    /// them.
    blocked_in: BTreeMap<Serial, Vec<ShardId>>,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The first request has not come.
    Unattached,
    /// Further requests wait until the first is answered.
    Attaching,
    Open(SessionId),
    /// The client sends no more; what is pending is still answered.
    HalfClosed,
    Over,
}

impl<Requests> Stream for SessionStream<Requests>
where
    Requests: Stream<Item = Result<pb::SessionRequest, Status>> + Unpin,
{
    type Item = Result<pb::SessionResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while self.phase != Phase::Over {
            if let Poll::Ready(Some(event)) = self.pending.poll_next_unpin(cx) {
                if let Some(told) = self.tell(event) {
                    return Poll::Ready(Some(told));
                }
                continue;
            }
            let session = match self.phase {
                Phase::Unattached => None,
                Phase::Open(session) => Some(session),
                Phase::Attaching => return Poll::Pending,
                Phase::HalfClosed if self.unanswered() > 0 => return Poll::Pending,
                Phase::HalfClosed | Phase::Over => break,
            };
            let next = ready!(self.requests.poll_next_unpin(cx));
            if let Err(status) = self.hear(session, next) {
                self.phase = Phase::Over;
                return Poll::Ready(status.map(Err));
            }
        }
        self.phase = Phase::Over;
        Poll::Ready(None)
    }
}

impl<Requests> SessionStream<Requests> {
    /// Serves these requests.
    #[must_use]
    pub fn new(mut shared: Shared, access: Access, requests: Requests) -> Self {
        shared.stop = shared.stop.child_token();
        let stop = shared.stop.clone();
        let stopped: Pending = Box::pin(async move {
            stop.cancelled().await;
            Event::Failed(stopping())
        });
        Self {
            shared,
            access,
            requests,
            pending: FuturesUnordered::from_iter([stopped]),
            counted: Unanswered::new(),
            blocked_in: BTreeMap::new(),
            phase: Phase::Unattached,
        }
    }

    fn unanswered(&self) -> usize {
        self.pending.len().saturating_sub(WAITS)
    }

    /// Takes what comes next from the client. An error ends the stream, with a status if the client can still hear it.
    fn hear(
        &mut self,
        session: Option<SessionId>,
        next: Option<Result<pb::SessionRequest, Status>>,
    ) -> Result<(), Option<Status>> {
        match (next, session) {
            (Some(Ok(message)), Some(session)) => self.take(session, message).map_err(Some),
            (Some(Ok(message)), None) => self.begin(message).map_err(|fault| Some(fault.into())),
            (Some(Err(status)), Some(_)) => Err(undecodable(&status)),
            (Some(Err(status)), None) => Err(undecodable(&status).or(Some(status))),
            (None, _) => {
                self.phase = Phase::HalfClosed;
                Ok(())
            }
        }
    }

    fn begin(&mut self, message: pb::SessionRequest) -> Result<(), Fault> {
        let Some(pb::session_request::Request::Attach(first)) = message.request else {
            return Err(Fault::invalid(
                "request",
                "the first message must be attach",
            ));
        };
        let attaching = attach(self.shared.clone(), self.access.clone(), first);
        self.pending.push(Box::pin(
            attaching.map(|attached| attached.unwrap_or_else(Event::Failed)),
        ));
        self.phase = Phase::Attaching;
        Ok(())
    }

    /// What the client hears of an event.
    fn tell(&mut self, event: Event) -> Option<Result<pb::SessionResponse, Status>> {
        use pb::session_response::Response;
        match event {
            Event::Attached(session, attached) => {
                self.phase = Phase::Open(session);
                self.pending
                    .push(Box::pin(end_of(session, self.shared.clone())));
                Some(Ok(answer(Response::Attached(attached))))
            }
            Event::Answer(mut response) => {
                if let Response::Result(result) = &mut response {
                    self.blocked_in.remove(&Serial(result.serial));
                    if let Some(pb::operation_result::Result::Error(error)) = &mut result.result {
                        cycle::redact(&self.access, &mut error.message, &mut error.metadata);
                    }
                }
                Some(Ok(answer(response)))
            }
            Event::Ended(fault) => {
                self.phase = Phase::Over;
                Some(Ok(answer(Response::Ended(pb::SessionEnded {
                    reason: fault.reason.to_string(),
                    message: fault.message,
                }))))
            }
            Event::Failed(status) => {
                self.phase = Phase::Over;
                Some(Err(status))
            }
            Event::Nothing => None,
        }
    }

    fn take(&mut self, session: SessionId, message: pb::SessionRequest) -> Result<(), Status> {
        use pb::session_request::Request;
        if self.unanswered() >= MAX_PENDING {
            return Err(Fault::too_many_in_flight(MAX_PENDING).into());
        }
        let router = Arc::clone(&self.shared.router);
        match message.request {
            Some(Request::Operation(operation)) => self.operate(router, session, operation)?,
            Some(Request::KeepAlive(keep_alive)) => {
                // Otherwise it is not confirmed, which the client sees by the answer's absence.
                if let Ok(permit) = self.admit(Class::KeepAlive, 0) {
                    self.pending
                        .push(Box::pin(keep(router, session, keep_alive.nonce, permit)));
                }
            }
            Some(Request::Cancel(cancel)) => {
                let serial = serial(cancel.serial)?;
                let shards = self.blocked_in.get(&serial).cloned();
                // It has no answer, so only the end of the stream makes the client repeat it.
                let permit = self.admit(Class::Release, 0)?;
                self.pending
                    .push(Box::pin(give_up(router, session, serial, shards, permit)));
            }
            Some(Request::Abandon(abandon)) => {
                let serial = serial(abandon.serial)?;
                let names = abandon.names.iter().map(String::as_str);
                let allowed = self.access.may(Verb::Use, names);
                let allowed =
                    allowed.and_then(|()| self.admit(Class::Release, abandon.encoded_len()));
                self.pending.push(Box::pin(async move {
                    let names = &abandon.names;
                    let undone = match allowed {
                        Ok(_permit) => operation::abandon(&router, session, serial, names).await,
                        Err(fault) => Err(fault),
                    };
                    Event::Answer(pb::session_response::Response::Abandoned(
                        pb::OperationAbandoned {
                            serial: serial.0,
                            error: undone.err().map(Fault::into_operation_error),
                        },
                    ))
                }));
            }
            Some(Request::Attach(_)) => {
                return Err(Fault::invalid("request", "the stream is attached already").into());
            }
            None => {
                return Err(
                    Fault::invalid("request", "must be one that this version knows").into(),
                );
            }
        }
        Ok(())
    }

    fn admit(&self, class: Class, bytes: usize) -> Result<Permit, Fault> {
        let Shared {
            buffers, budget, ..
        } = &self.shared;
        self.counted.admit((buffers, budget), class, bytes)
    }

    fn operate(
        &mut self,
        router: Arc<Router>,
        session: SessionId,
        operation: pb::Operation,
    ) -> Result<(), Status> {
        let serial = serial(operation.serial)?;
        let acked_below = acked_below(operation.acked_below, serial)?;
        let request = RequestId {
            session,
            serial,
            acked_below,
            acked: acked(&operation.acked, acked_below, serial)?,
        };

        let shards = shards_of(&router, &operation);
        if !shards.is_empty() {
            self.blocked_in.insert(serial, shards);
        }
        let (authorizer, names) = (&self.shared.authorizer, names_of(&operation));
        let waiter = may_block(&operation)
            .then(|| Waiter::of(&router, authorizer, &self.access, request, names))
            .flatten()
            .map(|waiter| Box::new((waiter, Right::to_use(&self.access, names_of(&operation)))));
        let (urgency, class) = match keeps_or_releases(&operation) {
            true => (Urgency::Vital, Class::Release),
            false => (Urgency::Ordinary, Class::Other),
        };
        let allowed = self.access.check_lease(urgency);
        let allowed = allowed.and_then(|()| self.access.may(Verb::Use, names_of(&operation)));
        let allowed = allowed.and_then(|()| self.admit(class, operation.encoded_len()));
        let allowed = allowed.and_then(|permit| match &operation.operation {
            Some(pb::operation::Operation::Release(_) | pb::operation::Operation::Renew(_)) => {
                Ok((permit, None))
            }
            Some(_) | None => Ok((permit, self.access.charge(&operation)?)),
        });
        let (span, (name, subject)) = (span_of(&operation), Subject::of_lock_operation(&operation));
        let timing = self.shared.observer.begin(name, &subject);
        self.pending.push(Box::pin(async move {
            let _timing = &timing;
            let result = match (allowed, waiter) {
                (Ok(_charge), Some(waiter)) => {
                    let (waiter, right) = *waiter;
                    let waiting = Box::pin(async move {
                        operation::carry_out(&router, request, operation.operation).await
                    });
                    span.around(right.during(Box::pin(waiter.run(waiting))))
                        .await
                }
                (Ok(_charge), None) => {
                    span.around(operation::carry_out(&router, request, operation.operation))
                        .await
                }
                (Err(fault), _) => Err(fault),
            };
            let result = result.unwrap_or_else(|fault| {
                span.fail(fault.reason.as_str());
                crate::telemetry::metrics::get().refused(fault.reason.as_str());
                pb::operation_result::Result::Error(fault.into_operation_error())
            });
            let result = pb::OperationResult {
                serial: serial.0,
                result: Some(result),
            };
            Event::Answer(pb::session_response::Response::Result(result))
        }));
        Ok(())
    }
}

/// The refusal of undecodable bytes; `None` if the connection failed.
pub(super) fn undecodable(status: &Status) -> Option<Status> {
    Fault::undecodable(status.message()).map(Status::from)
}

async fn keep(router: Arc<Router>, session: SessionId, nonce: u64, _permit: Permit) -> Event {
    match router.keep_alive(session).await {
        Ok(ttl) => Event::Answer(pb::session_response::Response::KeptAlive(
            pb::StreamKeptAlive {
                nonce,
                ttl_ms: ttl.0,
            },
        )),
        Err(error @ RouteError::NoSession) => Event::Ended(error.into()),
        // Not confirmed, which the client sees by the answer's absence.
        Err(error) => {
            tracing::debug!(%session, %error, "keep-alive not confirmed");
            Event::Nothing
        }
    }
}

async fn give_up(
    router: Arc<Router>,
    session: SessionId,
    serial: Serial,
    shards: Option<Vec<ShardId>>,
    _permit: Permit,
) -> Event {
    let shards = shards.unwrap_or_else(|| router.directory().lock_shards().collect());
    let cancelled = operation::cancel(&router, session, serial, shards).await;
    if let Err(fault) = cancelled {
        tracing::debug!(%session, %serial, reason = %fault.reason, "cancellation failed");
    }
    Event::Nothing
}

async fn resume(router: &Router, session: SessionId) -> Result<pb::StreamAttached, Fault> {
    let home = router.directory().home_of(session);
    match router
        .command(home, Command::Session(SessionCommand::Resume { session }))
        .await?
    {
        Reply::Session(SessionReply::Opened {
            session: _,
            ttl,
            epoch,
        }) => Ok(pb::StreamAttached {
            ttl_ms: ttl.0,
            epoch: epoch.0,
        }),
        Reply::Refused(refusal) => Err(refusal.into()),
        other => Err(unexpected(&other).into()),
    }
}

/// A session's id.
///
/// # Errors
/// If it is 0.
pub fn session_id(id: u64) -> Result<SessionId, Fault> {
    match id {
        0 => Err(Fault::invalid(
            "session_id",
            "must be an id that OpenSession gave",
        )),
        id => Ok(SessionId(id)),
    }
}

/// A serial that a client gave.
///
/// # Errors
/// If it is 0, or in the range that nodes give out.
pub fn serial(serial: u64) -> Result<Serial, Fault> {
    match Serial(serial) {
        Serial(0) => Err(Fault::invalid("serial", "must be 1 or more")),
        serial if serial.is_ephemeral() => Err(Fault::invalid(
            "serial",
            format!("must be below {}", Serial::FIRST_EPHEMERAL),
        )),
        serial => Ok(serial),
    }
}

/// The serial below which the client has all answers: at most this operation's.
///
/// # Errors
/// If it is beyond the operation's own serial.
pub fn acked_below(bound: u64, serial: Serial) -> Result<Serial, Fault> {
    if bound > serial.0 {
        return Err(Fault::invalid(
            "acked_below",
            format!("is {bound}; must be at most the operation's own serial, {serial}"),
        ));
    }
    Ok(Serial(bound))
}

/// The ranges of further answers that the client has, above the bound and without the operation
/// itself.
///
/// # Errors
/// If they are out of order, or too many.
pub fn acked(
    ranges: &[pb::SerialRange],
    below: Serial,
    serial: Serial,
) -> Result<AckedRanges, Fault> {
    let sound = ranges
        .iter()
        .all(|range| range.first >= below.0 && !(range.first..=range.last).contains(&serial.0));
    let ranges = ranges.iter().map(|range| SerialRange {
        from: Serial(range.first),
        below: Serial(range.last.saturating_add(1)),
    });
    let ranges = AckedRanges::new(ranges).filter(|_| sound);
    ranges.ok_or_else(|| {
        let words = format!(
            "must be at most {MAX_RANGES_PER_REQUEST} ranges, ascending, after acked_below, and without the operation's own serial"
        );
        Fault::invalid("acked", words)
    })
}

/// A unary call's serial: the client's, or one that is good for this call alone.
///
/// # Errors
/// If it is in the range that nodes give out.
pub fn unary_serial(given: u64) -> Result<Serial, Fault> {
    match given {
        0 => Ok(Serial(Serial::FIRST_EPHEMERAL.0 | rand::random::<u64>())),
        given => serial(given),
    }
}
