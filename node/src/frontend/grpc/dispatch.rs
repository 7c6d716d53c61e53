//! Every gRPC call from a client: finds its method, identifies and admits its caller, counts it and times it.
//!
//! Invariant: a call that is refused here has cost nothing, and its request was not decoded.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use http_body_util::{BodyExt as _, BodyStream, Limited, StreamBody};
use lockstep_proto::OPTIONAL_STREAM;
use parking_lot::Mutex;
use tokio::time::timeout;
use tonic::{Code, Status, body::Body, service::Routes};
use tower::{Service, ServiceExt as _};

use super::{
    bounded::Bounded,
    methods::{Method, Methods},
    unsent::Unsent,
};
use crate::{
    auth::{Caller, Declaration, Urgency},
    error::{fault::Fault, reason::Reason},
    net::transport::origin::Remote,
    process::memory::{Buffers, BuffersFull, Permit, PermitKind},
    service::{Services, context::is_administrative},
    telemetry::{metrics, traces::Span},
};

/// Calls that may wait for their answer at once on a node: each costs memory. Streams count until
/// they are open; how many of those a connection may have is bounded by the transport.
const MAX_CALLS: usize = 65_536;
/// How much of a refused request is read. Few messages are larger.
const MAX_DISCARDED_BYTES: usize = 1 << 20;
/// How long its refusal waits for that: clients send head and message together.
const DISCARD_LIMIT: Duration = Duration::from_secs(1);

/// What a call takes, with a request that is too short to be charged to the pool.
const CALL_BYTES: usize = 32 << 10;
/// What an idle stream takes.
const STREAM_BYTES: usize = 16 << 10;

/// The one stream that takes much more memory than its call.
const CONSUME: &str = "Consume";
/// The one unary call that does.
const RECEIVE: &str = "Receive";
/// The streams that only batch what other methods do too, and so may be optional.
const BATCHING: [&str; 2] = ["Sessions", "ExecuteStream"];

/// The service of the client port. Cheap to clone.
#[derive(Clone)]
pub(super) struct Dispatcher(Arc<Shared>);

struct Shared {
    methods: Methods,
    /// Health and reflection. It also refuses what does not exist.
    for_anyone: Routes,
    services: Services,
    buffers: Buffers,
    running: AtomicUsize,
}

impl Dispatcher {
    pub(super) fn new(methods: Methods, for_anyone: Routes, services: Services) -> Self {
        Self(Arc::new(Shared {
            methods,
            for_anyone,
            buffers: services.entry.memory().buffers(),
            services,
            running: AtomicUsize::new(0),
        }))
    }
}

/// Counts a running call for as long as it lives.
struct Running<'a>(&'a AtomicUsize);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Service<http::Request<Body>> for Dispatcher {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let shared = Arc::clone(&self.0);
        Box::pin(async move {
            let response = shared.dispatch(request).await;
            Ok(response.unwrap_or_else(|fault| Status::from(fault).into_http()))
        })
    }
}

impl Shared {
    async fn dispatch(&self, request: http::Request<Body>) -> Result<http::Response<Body>, Fault> {
        let remote = Remote::of(request.extensions());
        remote.origin.is_private()?;
        self.services.entry.check_addressee(request.headers())?;
        let request = request.map(|body| remote.window.track(body));
        let path = request.uri().path().trim_start_matches('/');
        let Some(method) = self.methods.get(path) else {
            // Strangers must not use up the calls of the whole node.
            return Box::pin(serve_anyone(self.for_anyone.clone(), remote, request)).await;
        };
        let _running = Running(&self.running);
        if self.running.fetch_add(1, Ordering::Relaxed) >= MAX_CALLS {
            let words =
                format!("{MAX_CALLS} calls are running on this node: try another, or later");
            return Err(Fault::unavailable(Reason::Overloaded, words));
        }
        self.serve(method, &remote, request).await
    }

    /// Counts a call among those of its kind. Any call can last long: its request may never arrive in full.
    fn permit(&self, declaration: &Declaration, remote: &Remote) -> Result<Permit, BuffersFull> {
        let (budget, buffers) = (&remote.budget, &self.buffers);
        let is_stream = declaration.shape.streams_responses;
        let (few, kind, bytes) = match (declaration.method, is_stream, declaration.is_paced) {
            (CONSUME, _, _) => return buffers.permit(PermitKind::Consumers, STREAM_BYTES),
            (RECEIVE, _, _) => return buffers.permit(PermitKind::Receives, STREAM_BYTES),
            (_, true, true) => (&budget.few_streams, PermitKind::Streams, STREAM_BYTES),
            (_, true, false) => (&budget.few_sessions, PermitKind::Calls, STREAM_BYTES),
            (_, false, true) => (&budget.few_calls, PermitKind::Calls, CALL_BYTES),
            (_, false, false) => (&budget.few_releases, PermitKind::Calls, CALL_BYTES),
        };
        buffers.permit_within(&[few], kind, bytes)
    }

    async fn serve(
        &self,
        method: &Method,
        remote: &Remote,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, Fault> {
        let (declaration, authorizer) = (method.declaration, &self.services.authorizer);
        let (head, body) = request.into_parts();
        let identifying = authorizer.identify_bearer(remote, &head.headers, declaration.method);
        let caller = identifying.await?;
        let serves = match is_administrative(declaration.path) {
            true => Ok(()),
            false => self.services.entry.admit_client(remote),
        };
        let permit = serves.and_then(|()| self.permit(declaration, remote).map_err(Fault::from));
        let admit = match is_optional(declaration, &head.headers) {
            true => Caller::admit_optional,
            false => Caller::admit,
        };
        let (permit, open) = match permit.and_then(|it| Ok((it, admit(&caller, declaration)?))) {
            Ok(admitted) => admitted,
            Err(fault) => {
                if !declaration.shape.streams_requests {
                    Box::pin(discard(body)).await;
                }
                return Err(fault);
            }
        };
        let payer = authorizer.authenticates().then(|| caller.clone());
        let kind = method.request.clone();
        let room = Arc::new(Mutex::new(self.buffers.passive_charge()));
        let body = Bounded::new(body, kind, declaration, payer.clone(), Arc::clone(&room));
        let (began, span) = (
            Instant::now(),
            Span::of_call(declaration.path, &head.headers),
        );
        let request = http::Request::from_parts(head, leased(body, declaration, payer.as_ref()));
        let response = blame_the_caller(span.around((method.handler)(caller, request)).await);
        drop(room);
        let code = count(declaration.path, &response, began);
        if code != Code::Ok {
            span.fail(code.description());
            tracing::debug!(method = declaration.path, ?code, "call refused");
        }
        Ok(response.map(|inner| {
            Body::new(Unsent {
                inner,
                payer: payer.filter(|_| declaration.is_paced),
                pool: declaration
                    .is_paced
                    .then(|| (self.buffers.clone(), remote.clone())),
                _call: open,
                is_consumer: declaration.method == CONSUME,
                _permit: permit,
            })
        }))
    }
}

/// Has a stream of requests stand still while its caller's rights are in doubt.
fn leased(body: Bounded, declaration: &Declaration, known: Option<&Caller>) -> Body {
    let Some(caller) = known.filter(|_| declaration.shape.streams_requests) else {
        return Body::new(body);
    };
    let (urgency, frames) = (Urgency::of(declaration), BodyStream::new(body));
    Body::new(StreamBody::new(
        caller.clone().while_leased(urgency, frames),
    ))
}

fn is_optional(declaration: &Declaration, headers: &http::HeaderMap) -> bool {
    BATCHING.contains(&declaration.method) && headers.contains_key(OPTIONAL_STREAM)
}

/// Reads a refused request to its end. HTTP/2 would count frames that arrive after the answer as protocol errors, and
/// close the connection, with all other calls on it, after a few hundred.
async fn discard(body: Body) {
    let mut body = Limited::new(body, MAX_DISCARDED_BYTES);
    let reading = async { while let Some(Ok(_)) = body.frame().await {} };
    let _late = timeout(DISCARD_LIMIT, reading).await;
}

/// Answers a call that needs no identity, within its connection's budget.
async fn serve_anyone(
    routes: Routes,
    remote: Remote,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Fault> {
    let Ok(permit) = Arc::clone(&remote.budget.open_calls).try_acquire_owned() else {
        let words = "this connection has too many calls of health and reflection open: end some";
        return Err(Fault::unavailable(Reason::Overloaded, words));
    };
    let method = request.uri().path().trim_start_matches('/').to_owned();
    let began = Instant::now();
    let Ok(response) = routes.oneshot(request).await;
    let response = blame_the_caller(response);
    count(&method, &response, began);
    // The answer may be a stream, which keeps the permit.
    Ok(response.map(|body| {
        Body::new(body.map_err(move |status| {
            let _held = &permit;
            status
        }))
    }))
}

/// Counts an answered call, and gives its code.
fn count(method: &str, response: &http::Response<Body>, began: Instant) -> Code {
    let code = response.headers().get(Status::GRPC_STATUS);
    let code = code.map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()));
    // Anyone can invent paths; metrics have a series only for methods that exist.
    let known = if code == Code::Unimplemented {
        "unknown"
    } else {
        method
    };
    metrics::get().call(known, code, began.elapsed().as_secs_f64());
    code
}

/// Replaces the answer to bytes that are no message.
fn blame_the_caller(response: http::Response<Body>) -> http::Response<Body> {
    let fault = Status::from_header_map(response.headers())
        .filter(|status| matches!(status.code(), Code::Internal | Code::OutOfRange))
        .and_then(|status| Fault::undecodable(status.message()));
    match fault {
        Some(fault) => Status::from(fault).into_http(),
        None => response,
    }
}
