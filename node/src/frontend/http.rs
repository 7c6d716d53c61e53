//! Health checks, metrics, the gateway and the console over HTTP.
//!
//! Invariants: no health check waits for a quorum, a peer or the disk. Health is everybody's to ask about; what is
//! measured has names, and is for those who may read the cluster.

pub mod console;
mod dev;
pub mod gateway;
pub mod scrape;
pub(super) mod unread;

use std::sync::Arc;

use axum::{
    Router as Routes,
    extract::{ConnectInfo, Request, State, connect_info::Connected},
    http::{HeaderMap, StatusCode, header},
    middleware::{Next, from_fn},
    response::{IntoResponse as _, Response},
    routing::get,
    serve::IncomingStream,
};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use self::{
    console::Console,
    gateway::{Calls, refusal::Refusal},
};
use crate::{
    auth::Authorizer,
    error::{fault::Fault, reason::Reason},
    net::transport::{Acceptor, origin::Remote},
    service::{Services, context::EntryPoint},
    storage::{STORAGE_STOPPED, Storage},
    telemetry::metrics,
};

#[derive(Clone)]
struct Sources {
    entry: EntryPoint,
    storage: Arc<Storage>,
    authorizer: Authorizer,
}

/// Serves until cancelled. A node that `is_dev` also lets tests expire sessions and leases.
///
/// # Errors
/// If the listener fails.
pub async fn serve(
    listener: Acceptor,
    services: Services,
    storage: Arc<Storage>,
    is_dev: bool,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let (entry, authorizer) = (services.entry.clone(), services.authorizer.clone());
    let calls = Arc::new(Calls::new(services));
    let console = Console::new(
        entry.clone(),
        Arc::clone(&calls),
        authorizer.clone(),
        stop.clone(),
    );
    let gateway = gateway::routes(entry.clone(), calls, authorizer.clone(), stop.clone());
    let dev = is_dev.then(|| dev::routes(entry.clone(), authorizer.clone()));
    let routes = Routes::new()
        .route("/healthz", get(alive))
        .route("/readyz", get(ready))
        .route("/metrics", get(measured))
        .with_state(Sources {
            entry,
            storage,
            authorizer,
        })
        .merge(gateway)
        .merge(dev.unwrap_or_default())
        .merge(console.routes());
    answer(listener, routes, stop).await
}

/// Serves until cancelled while the storage cannot be opened: alive, but not ready for the given
/// reason.
///
/// # Errors
/// If the listener fails.
pub async fn serve_waiting(
    listener: Acceptor,
    reason: String,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let console = console::waiting(&reason);
    // The gateway's clients take a 404 for final, and would not try another node.
    let refusal = Refusal::from(Fault::unavailable(Reason::NotInCluster, &reason));
    let refuse = move || async move { refusal.into_response() };
    let not_ready = move || {
        let words = format!("{reason}\n");
        async move { (StatusCode::SERVICE_UNAVAILABLE, words) }
    };
    let routes = Routes::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(not_ready))
        .merge(console)
        .fallback(refuse);
    answer(listener, routes, stop).await
}

async fn answer(
    listener: Acceptor,
    routes: Routes,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let routes = routes
        .layer(from_fn(refuse_plain_text))
        .layer(from_fn(unread::announce_close));
    let routes = routes.into_make_service_with_connect_info::<Remote>();
    axum::serve(listener, routes)
        .with_graceful_shutdown(stop.cancelled_owned())
        .await
}

async fn refuse_plain_text(
    ConnectInfo(remote): ConnectInfo<Remote>,
    mut request: Request,
    next: Next,
) -> Response {
    // Where calls in gRPC have it.
    request.extensions_mut().insert(remote.clone());
    match remote.origin.is_private() {
        Ok(()) => next.run(request).await,
        Err(fault) => (StatusCode::BAD_REQUEST, format!("{}\n", fault.message)).into_response(),
    }
}

impl Connected<IncomingStream<'_, Acceptor>> for Remote {
    fn connect_info(stream: IncomingStream<'_, Acceptor>) -> Self {
        stream.io().remote().clone()
    }
}

/// Alive: this answer itself shows that the process makes progress; and the writer accepts work.
async fn alive(State(sources): State<Sources>) -> (StatusCode, String) {
    if !sources.storage.has_stopped() {
        (StatusCode::OK, "ok\n".to_owned())
    } else {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("{STORAGE_STOPPED}\n"),
        )
    }
}

async fn ready(State(sources): State<Sources>) -> (StatusCode, String) {
    match sources.entry.ready() {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(missing) => (StatusCode::SERVICE_UNAVAILABLE, format!("{missing}\n")),
    }
}

async fn measured(
    State(sources): State<Sources>,
    ConnectInfo(remote): ConnectInfo<Remote>,
    headers: HeaderMap,
) -> Response {
    if let Err(fault) = sources.authorizer.may_observe(&remote, &headers).await {
        let words = format!("{}\n", fault.message);
        if fault.code == Code::Unauthenticated {
            let how = [(header::WWW_AUTHENTICATE, "Bearer")];
            return (StatusCode::UNAUTHORIZED, how, words).into_response();
        }
        return (StatusCode::FORBIDDEN, words).into_response();
    }
    let expires = sources
        .entry
        .own_status()
        .security
        .certificate_expires_at_ms;
    metrics::get().certificate_expiry.set(expires / 1_000);
    let node = sources.entry.context().ok();
    let text = scrape::render(node.as_deref(), &sources.storage).await;
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], text).into_response()
}
