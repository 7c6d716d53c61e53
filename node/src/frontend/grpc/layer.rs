//! The layer around every call from a client: counts it, times it, limits how many run at once, and refuses
//! calls that are meant for another cluster, or that the caller may not make.
//!
//! Invariant: a call that is refused here has cost nothing.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Instant,
};

use futures::future::BoxFuture;
use http::HeaderMap;
use http_body_util::BodyExt as _;
use tonic::{Code, Status, body::Body};
use tower::{Layer, Service};

use crate::{
    auth::{Access, Admitted, Authorizer},
    cluster::entry::EntryPoint,
    error::fault::Fault,
    net::transport::origin::Remote,
    telemetry::traces::Span,
};

/// Metadata with the id of the cluster that a call is meant for, as 32 hexadecimal digits. Optional.
pub const CLUSTER_ID: &str = "lockstep-cluster-id";
/// Calls that may wait for their answer at once on a node: each costs memory. Streams count until
/// they are open; how many of those a connection may have is bounded by the transport.
pub const MAX_CALLS: usize = 65_536;

/// Makes [`Seen`] services.
#[derive(Clone)]
pub struct CallLayer {
    entry: EntryPoint,
    authorizer: Authorizer,
    running: Arc<AtomicUsize>,
}

impl CallLayer {
    /// For the calls to this node.
    #[must_use]
    pub fn new(entry: EntryPoint, authorizer: Authorizer) -> Self {
        Self {
            entry,
            authorizer,
            running: Arc::default(),
        }
    }
}

impl<S> Layer<S> for CallLayer {
    type Service = Seen<S>;

    fn layer(&self, inner: S) -> Seen<S> {
        Seen {
            inner,
            entry: self.entry.clone(),
            authorizer: self.authorizer.clone(),
            running: Arc::clone(&self.running),
        }
    }
}

/// A service whose calls are seen.
#[derive(Clone)]
pub struct Seen<S> {
    inner: S,
    entry: EntryPoint,
    authorizer: Authorizer,
    running: Arc<AtomicUsize>,
}

/// Counts a running call for as long as it lives.
struct Running(Arc<AtomicUsize>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<S> Service<http::Request<Body>> for Seen<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let running = Running(Arc::clone(&self.running));
        if self.running.fetch_add(1, Ordering::Relaxed) >= MAX_CALLS {
            let status: Status = Fault::unavailable(
                "OVERLOADED",
                format!("{MAX_CALLS} calls are running on this node: try another, or later"),
            )
            .into();
            return Box::pin(async move {
                drop(running);
                Ok(status.into_http())
            });
        }
        // The service that was polled ready must be the one that is called.
        let ready = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, ready);
        let (entry, authorizer) = (self.entry.clone(), self.authorizer.clone());
        Box::pin(async move {
            let (request, admitted) = match admit(&entry, &authorizer, request).await {
                Ok(admitted) => admitted,
                Err(fault) => return Ok(Status::from(fault).into_http()),
            };
            let method = request.uri().path().trim_start_matches('/').to_owned();
            let began = Instant::now();
            // Anyone can ask for health, or invent paths.
            let is_ours = request.extensions().get::<Access>().is_some();
            if !is_ours {
                // Strangers must not use up the calls of the whole node.
                drop(running);
                return serve_anyone(inner, request, &method).await;
            }
            let span = Span::of_call(&method, request.headers());
            let response = span.around(inner.call(request)).await.map(blame_the_caller);
            let response = response.map(|response| match admitted.was_checked() {
                Ok(()) => admitted.watch_over(response),
                Err(fault) => refuse_unless_refused(response, fault),
            });
            if let Ok(response) = &response {
                let code = count(&method, response, began);
                if code != Code::Ok {
                    span.fail(code.description());
                    tracing::debug!(method, ?code, "call refused");
                }
            }
            drop(running);
            response
        })
    }
}

/// Answers a call that needs no identity, within its connection's budget.
async fn serve_anyone<S>(
    mut inner: S,
    request: http::Request<Body>,
    method: &str,
) -> Result<http::Response<Body>, S::Error>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
{
    let open_calls = Arc::clone(&Remote::of(request.extensions()).budget.open_calls);
    let Ok(permit) = open_calls.try_acquire_owned() else {
        let words = "this connection has too many calls of health and reflection open: end some";
        return Ok(Status::from(Fault::unavailable("OVERLOADED", words)).into_http());
    };
    let began = Instant::now();
    let response = blame_the_caller(inner.call(request).await?);
    count(method, &response, began);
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
    crate::telemetry::metrics::get().call(known, code, began.elapsed().as_secs_f64());
    code
}

async fn admit(
    entry: &EntryPoint,
    authorizer: &Authorizer,
    request: http::Request<Body>,
) -> Result<(http::Request<Body>, Admitted), Fault> {
    let remote = Remote::of(request.extensions());
    remote.origin.is_private()?;
    check_addressee(entry, request.headers())?;
    authorizer.admit(&remote, request).await
}

/// Leaves a refusal as it is: its handler had no reason to go on.
fn refuse_unless_refused(response: http::Response<Body>, fault: Fault) -> http::Response<Body> {
    match Status::from_header_map(response.headers()) {
        Some(status) if status.code() != Code::Ok => response,
        Some(_) | None => Status::from(fault).into_http(),
    }
}

/// Refuses a call that is meant for another cluster: the address may have changed hands since the caller looked.
fn check_addressee(entry: &EntryPoint, headers: &HeaderMap) -> Result<(), Fault> {
    let Some(meant) = headers.get(CLUSTER_ID) else {
        return Ok(());
    };
    let own = entry.router()?.directory().cluster.to_string();
    if meant.as_bytes().eq_ignore_ascii_case(own.as_bytes()) {
        return Ok(());
    }
    let words = format!(
        "this node belongs to cluster {own}, but the call is meant for {meant:?}: find out where that cluster's nodes are now"
    );
    Err(Fault::new(Code::FailedPrecondition, "OTHER_CLUSTER", words).with("cluster", own))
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
