//! The web console: pages that are part of this program, and the calls that they make.
//!
//! Invariants: whatever the console shows of the cluster, it asks for as any client does, so that rights count here as
//! they do there. It changes nothing where nobody has to say who he is. Nothing is gathered while nobody looks. The
//! pages, and the cluster's health on them, wait for no majority.

mod events;
mod files;
mod hash_field;
mod login;
mod offer;
mod queues;
mod value;

use std::{sync::Arc, time::Duration};

use axum::{
    Router as Routes,
    body::Bytes,
    extract::{DefaultBodyLimit, Path, Request, State},
    http::request::Parts,
    middleware::{from_fn_with_state, map_request, map_response},
    response::{IntoResponse as _, Response},
    routing::{any, get, post},
};
use lockstep_model::rule::What;
use lockstep_proto::queue::v1::ListQueuesRequest;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{sync::Semaphore, time::timeout};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use self::{
    events::Latest,
    offer::{Offer, offer},
    queues::Holdings,
};
use crate::{
    auth::{Access, Authorizer, Caller, Service},
    error::{fault::Fault, reason::Reason},
    frontend::http::gateway::{
        Audited, Calls,
        host_check::{self, HostCheck},
        is_json, json,
        refusal::{Refusal, excerpt},
    },
    net::transport::origin::Remote,
    service::context::EntryPoint,
};

/// Largest request: a value or message of 64 KiB in base64, with its headers.
const MAX_REQUEST_BYTES: usize = 256 << 10;
/// Calls at once, of all who look: each may go to every shard.
const MAX_CALLS: usize = 64;
/// How long a call may take: longer than a request looks for a leader, so that the answer says which shard has none.
const TIMEOUT: Duration = Duration::from_secs(12);

/// Serves the pages and their calls. Cheap to clone.
#[derive(Clone)]
pub struct Console {
    entry: EntryPoint,
    calls: Arc<Calls>,
    holdings: Arc<Holdings>,
    room: Arc<Semaphore>,
    authorizer: Authorizer,
    latest: Arc<Latest>,
    stop: CancellationToken,
}

impl Console {
    /// A console that makes these calls. Its streams of events end with `stop`.
    #[must_use]
    pub fn new(
        entry: EntryPoint,
        calls: Arc<Calls>,
        authorizer: Authorizer,
        stop: CancellationToken,
    ) -> Self {
        Self {
            entry,
            calls,
            holdings: Arc::default(),
            room: Arc::new(Semaphore::new(MAX_CALLS)),
            authorizer,
            latest: Arc::default(),
            stop,
        }
    }

    /// What the port for HTTP answers.
    pub fn routes(self) -> Routes {
        let host_check = HostCheck::new(self.entry.clone(), self.authorizer.clone());
        Routes::new()
            .route("/api/queues", post(queues))
            .route("/api/queue-page", post(queue_page))
            .route("/api/value", post(value))
            .route("/api/stream-groups", post(stream_groups))
            .route("/api/hash-field", post(hash_field))
            .route("/api/{service}/{method}", post(call))
            .route("/api/events", get(events::serve))
            .route("/api/login", post(login::login))
            .route("/api/logout", post(login::logout))
            .layer(map_request(login::show_token))
            .layer(map_request(same_origin))
            .layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES))
            .with_state(self)
            .merge(files::routes())
            .layer(from_fn_with_state(host_check, host_check::guard))
    }

    async fn caller(&self, head: &Parts, method: &'static str) -> Result<Caller, Fault> {
        let remote = Remote::of(&head.extensions);
        self.authorizer
            .identify_bearer(&remote, &head.headers, method)
            .await
    }

    /// Whoever may list a queue may see its depth.
    async fn may_list(&self, prefix: &str, head: &Parts) -> Result<Access, Refusal> {
        let caller = self.caller(head, "ListQueues").await?;
        let one = ListQueuesRequest {
            prefix: prefix.to_owned(),
            page_size: 1,
            readable_only: true,
            ..Default::default()
        };
        self.calls
            .services()
            .queues
            .list_queues(&caller, one)
            .await?;
        Ok(caller.access(Service::Queue, "ListQueues"))
    }

    /// The JSON of an answer, if there is room for another call and it comes in time.
    async fn answer(
        &self,
        asked: impl Future<Output = Result<Vec<u8>, Refusal>>,
    ) -> Result<Vec<u8>, Refusal> {
        let Ok(_permit) = self.room.try_acquire() else {
            let words = format!("the console already has {MAX_CALLS} calls in flight: try again");
            return Err(Fault::unavailable(Reason::Overloaded, words).into());
        };
        timeout(TIMEOUT, asked).await.unwrap_or_else(|_| {
            let words = "the request timed out: check the cluster's health in the overview";
            Err(Fault::unavailable(Reason::NoAnswer, words).into())
        })
    }
}

/// The pages of a node that cannot start yet. Each call is refused with the reason.
pub fn waiting(reason: &str) -> Routes {
    let refusal = Refusal::from(Fault::unavailable(Reason::NotStarted, reason));
    let refuse = move || async move { refusal.into_response() };
    Routes::new()
        .route("/api/{*call}", any(refuse))
        .merge(files::routes())
        .layer(map_response(host_check::protect))
}

/// A call of a client, in JSON.
async fn call(
    State(console): State<Console>,
    Path((service, method)): Path<(String, String)>,
    mut head: Parts,
    mut message: Bytes,
) -> Result<Response, Refusal> {
    is_json(&head.headers)?;
    if service == offer::DIAGNOSTICS && !console.authorizer.authenticates() {
        message = without_keys(&message)?;
    }
    if offer(&service, &method, console.authorizer.authenticates())? == Offer::Action {
        head.extensions.insert(Audited);
    }
    let asked = console.calls.call(&service, &method, &message, &head);
    console.answer(asked).await.map(json)
}

/// A request for diagnostics whose answer has no keys: the console shows them only to known callers.
fn without_keys(message: &[u8]) -> Result<Bytes, Refusal> {
    let mut fields: serde_json::Map<String, serde_json::Value> = parse(message)?;
    // Protobuf's JSON has two spellings.
    fields.remove("hide_keys");
    fields.insert("hideKeys".to_owned(), true.into());
    written(&fields).map(Bytes::from)
}

/// A page of the table of all queues.
async fn queues(
    State(console): State<Console>,
    head: Parts,
    message: Bytes,
) -> Result<Response, Refusal> {
    is_json(&head.headers)?;
    let asked = async {
        let asked: queues::Asked = parse(&message)?;
        let access = console.may_list(&asked.prefix, &head).await?;
        let router = console.entry.router()?;
        let table = console.holdings.table(&router).await?;
        written(&table.page(&asked, |name| access.may_see(&What::Name(name.as_bytes()))))
    };
    console.answer(asked).await.map(json)
}

/// A page of queues by name.
async fn queue_page(
    State(console): State<Console>,
    head: Parts,
    message: Bytes,
) -> Result<Response, Refusal> {
    is_json(&head.headers)?;
    let asked = async {
        let asked: queues::page::Asked = parse(&message)?;
        let access = console.may_list(&asked.prefix, &head).await?;
        let router = console.entry.router()?;
        written(&queues::page::read(&router, &access, &asked).await?)
    };
    console.answer(asked).await.map(json)
}

/// The start of a cached value.
async fn value(
    State(console): State<Console>,
    head: Parts,
    message: Bytes,
) -> Result<Response, Refusal> {
    is_json(&head.headers)?;
    offer(offer::CACHE, "Get", console.authorizer.authenticates())?;
    let asked = async {
        let (caller, asked) = (console.caller(&head, "Get").await?, parse(&message)?);
        let services = console.calls.services();
        written(&value::read(&console.entry, services, &caller, &asked).await?)
    };
    console.answer(asked).await.map(json)
}

/// The consumer groups of a stream.
async fn stream_groups(
    State(console): State<Console>,
    head: Parts,
    message: Bytes,
) -> Result<Response, Refusal> {
    is_json(&head.headers)?;
    offer(offer::CACHE, "Get", console.authorizer.authenticates())?;
    let asked = async {
        let (caller, asked) = (console.caller(&head, "Get").await?, parse(&message)?);
        let _charge = caller.charge_bytes(message.len())?;
        written(&value::groups(&console.entry, &caller, &asked).await?)
    };
    console.answer(asked).await.map(json)
}

/// Changes one field of a hash.
async fn hash_field(
    State(console): State<Console>,
    head: Parts,
    message: Bytes,
) -> Result<Response, Refusal> {
    is_json(&head.headers)?;
    offer(offer::CACHE, "Put", console.authorizer.authenticates())?;
    let asked = async {
        let (caller, change) = (console.caller(&head, "Put").await?, parse(&message)?);
        let _charge = caller.charge_bytes(message.len())?;
        written(&hash_field::write(&console.entry, &caller, &change).await?)
    };
    console.answer(asked).await.map(json)
}

/// Refuses what a browser sends for a page of another origin. `SameSite` lets the cookie through for another port or
/// subdomain, so without this only the content type would stand in their way.
async fn same_origin(request: Request) -> Result<Request, Refusal> {
    let site = request.headers().get("sec-fetch-site");
    if site.is_none_or(|site| site == "same-origin" || site == "none") {
        return Ok(request);
    }
    let words = "the console refuses calls from other origins: open it on a node";
    Err(Fault::new(Code::PermissionDenied, Reason::OtherHost, words).into())
}

fn parse<T: DeserializeOwned>(message: &[u8]) -> Result<T, Refusal> {
    serde_json::from_slice(message)
        .map_err(|error| Fault::invalid("body", excerpt(&error.to_string())).into())
}

fn written(answer: &impl Serialize) -> Result<Vec<u8>, Refusal> {
    serde_json::to_vec(answer).map_err(|error| Refusal::internal(&error))
}
