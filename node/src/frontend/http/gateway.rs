//! The services over HTTP and JSON, in the unary form of the Connect protocol: `POST /package.Service/Method`.
//!
//! Invariants: a call is judged like the same call in gRPC. No body is read before its caller is known. Calls are bounded
//! in number, bytes and time.

mod call;
mod encoding;
pub(crate) mod host_check;
mod openapi;
pub(crate) mod refusal;
mod screen;

use std::{sync::Arc, time::Duration};

use axum::{
    Router as Routes,
    body::{Body, HttpBody as _, to_bytes},
    extract::{Path, State},
    http::{HeaderMap, header, request::Parts},
    middleware::from_fn_with_state,
    response::{IntoResponse as _, Response},
    routing::{any, get, post},
};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::Code;

pub use self::call::{Audited, Calls};
use self::{encoding::Encoding, host_check::HostCheck, refusal::Refusal};
use crate::{
    auth::{Authorizer, Charge, LARGE_ANSWER_BYTES, answer_dropped, charged},
    error::{fault::Fault, reason::Reason},
    frontend::buffered::{self, REQUEST_COPIES},
    net::transport::origin::Remote,
    process::memory::Buffers,
    service::context::{EntryPoint, is_administrative},
};

/// Largest request: two of the largest messages, in base64. Larger values need gRPC.
const MAX_REQUEST_BYTES: usize = 3 << 20;
/// Bytes of one caller's requests and large answers at once.
const SHARE_BYTES: usize = 32 << 20;
/// How long a body may take to arrive.
const BODY_LIMIT: Duration = Duration::from_secs(10);
/// What a request counts at least, which bounds their number.
const MIN_REQUEST_BYTES: usize = 16 << 10;
/// Longest call, waits included: proxies give up after a minute.
const MAX_WAIT: Duration = Duration::from_secs(55);

struct Gateway {
    entry: EntryPoint,
    calls: Arc<Calls>,
    authorizer: Authorizer,
    buffers: Buffers,
    stop: CancellationToken,
}

impl Gateway {
    /// Takes a part of the caller's share for a request or an answer, until the result is dropped.
    async fn reserve(&self, head: &Parts, bytes: usize) -> Result<Option<Charge>, Fault> {
        let (bytes, remote) = (
            bytes.clamp(MIN_REQUEST_BYTES, SHARE_BYTES),
            Remote::of(&head.extensions),
        );
        let identifying = self
            .authorizer
            .identify_bearer(&remote, &head.headers, "Gateway");
        identifying.await?.hold_in_gateway(bytes, SHARE_BYTES)
    }

    /// A large answer takes room until its connection has taken it.
    async fn send(&self, head: &Parts, answer: Vec<u8>) -> Result<Response, Refusal> {
        if answer.len() < LARGE_ANSWER_BYTES {
            return Ok(json(answer));
        }
        let share = self.reserve(head, answer.len()).await;
        let answer = charged(answer.into(), share.map_err(|_| answer_dropped())?);
        let remote = Remote::of(&head.extensions);
        Ok(json(buffered::answer(&self.buffers, &remote, answer)?))
    }
}

/// What the port for HTTP answers for the gateway. Calls that wait end with `stop`.
pub fn routes(
    entry: EntryPoint,
    calls: Arc<Calls>,
    authorizer: Authorizer,
    stop: CancellationToken,
) -> Routes {
    let host_check = HostCheck::new(entry.clone(), authorizer.clone());
    let methods = calls.methods();
    let described = bytes::Bytes::from(openapi::describe(&methods).to_string());
    let buffers = entry.memory().buffers();
    Routes::new()
        .route("/openapi.json", get(move || async { json(described) }))
        .route(
            "/lockstep.{service}/{method}",
            post(call).fallback(not_offered),
        )
        .route("/lockstep.{service}", any(not_offered))
        .with_state(Arc::new(Gateway {
            entry,
            calls,
            authorizer,
            buffers,
            stop,
        }))
        .route_layer(from_fn_with_state(host_check, host_check::guard))
}

async fn call(
    State(gateway): State<Arc<Gateway>>,
    Path((service, method)): Path<(String, String)>,
    head: Parts,
    body: Body,
) -> Result<Response, Refusal> {
    is_json(&head.headers)?;
    let patience = patience(&head.headers)?;
    let encoding = Encoding::of(&head.headers)?;
    let length = body
        .size_hint()
        .exact()
        .filter(|_| encoding == Encoding::Identity)
        .and_then(|length| usize::try_from(length).ok());
    let most = length.unwrap_or(usize::MAX).min(MAX_REQUEST_BYTES);
    let share = gateway.reserve(&head, most).await?;
    let service = format!("lockstep.{service}");
    if !is_administrative(&service) {
        gateway.entry.admit_client(&Remote::of(&head.extensions))?;
    }
    let answering = async {
        let mut room = buffered::admit(&gateway.buffers, most, MIN_REQUEST_BYTES).await?;
        let reading = timeout(BODY_LIMIT, to_bytes(body, MAX_REQUEST_BYTES));
        let message = buffered::arrive(&mut room, reading).await?;
        let message = message.ok().and_then(Result::ok).ok_or_else(|| {
            Fault::invalid(
                "body",
                format!(
                    "must have at most {MAX_REQUEST_BYTES} bytes, and arrive within {BODY_LIMIT:?}"
                ),
            )
        })?;
        let message = encoding.decode(message)?;
        let _share = if length.is_some() {
            share
        } else {
            drop(share);
            room.set(MIN_REQUEST_BYTES.max(REQUEST_COPIES * message.len()));
            gateway.reserve(&head, message.len()).await?
        };
        gateway.calls.call(&service, &method, &message, &head).await
    };
    match gateway
        .stop
        .run_until_cancelled(timeout(patience, answering))
        .await
    {
        Some(Ok(answer)) => gateway.send(&head, answer?).await,
        Some(Err(_)) => {
            let words = format!(
                "no answer within {patience:?}; the call may have taken effect: repeat it with the same serial, or look first"
            );
            Err(Fault::new(Code::DeadlineExceeded, Reason::NoAnswer, words).into())
        }
        None => Err(
            Fault::unavailable(Reason::ShuttingDown, "this node is stopping: use another").into(),
        ),
    }
}

async fn not_offered() -> Refusal {
    let words = "a call is POST /package.Service/Method: see /openapi.json";
    Fault::new(Code::Unimplemented, Reason::NotOffered, words).into()
}

fn patience(headers: &HeaderMap) -> Result<Duration, Fault> {
    const NAME: &str = "connect-timeout-ms";
    let Some(given) = headers.get(NAME) else {
        return Ok(MAX_WAIT);
    };
    let millis = given.to_str().ok().and_then(|text| text.parse().ok());
    let millis = millis.ok_or_else(|| Fault::invalid(NAME, "must be a number of milliseconds"))?;
    Ok(Duration::from_millis(millis).min(MAX_WAIT))
}

/// A page of another site can send a form here, but no JSON: for that the browser asks first, and gets no answer.
pub(crate) fn is_json(headers: &HeaderMap) -> Result<(), Refusal> {
    let kind = headers.get(header::CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default().trim();
    if kind.eq_ignore_ascii_case("application/json") {
        return Ok(());
    }
    Err(Fault::invalid("content-type", "must be application/json").into())
}

pub(crate) fn json(text: impl Into<Body>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/json"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    (headers, text.into()).into_response()
}
