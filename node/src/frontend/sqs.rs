//! Amazon SQS, on the same queues as gRPC. Actions speak its JSON protocol; `query` and `xml` translate the older one.
//!
//! Invariants: every action goes through the queues' typed entry, with its rights, limits and audit. No body is read
//! before its caller has named a known credential, and none is decoded before the caller is proven. What is not served
//! is refused by name.

mod attributes;
mod batch;
mod body;
mod error;
mod handle;
mod headers;
mod message;
mod move_tasks;
mod polls;
mod query;
mod queues;
mod receive;
mod request;
mod send;
mod settle;
mod signature;
mod tenant;
#[cfg(test)]
mod tests;
mod xml;

use std::{sync::Arc, time::Instant};

use axum::{
    Router as Routes,
    body::Body,
    extract::{ConnectInfo, State},
    http::{HeaderValue, header, request::Parts},
    middleware::from_fn,
    response::{IntoResponse as _, Response},
};
use lockstep_model::ClusterId;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use self::{
    error::{Error, Kind},
    headers::{Credential, Protocol},
    polls::Polls,
    request::{Action, Request},
};
use super::{
    buffered,
    http::{gateway::host_check::HostCheck, unread},
};
use crate::{
    auth::{Caller, Charge, LARGE_ANSWER_BYTES, Signer, answer_dropped, charged},
    error::fault::Fault,
    net::transport::{Acceptor, origin::Remote},
    process::{
        clock,
        memory::{BufferCharge, Buffers, PermitKind},
    },
    service::{
        Services,
        queues::{entry::Queues, sqs::is_fifo},
    },
    telemetry::metrics,
};

/// Bytes of one caller's requests and large responses at once.
const SHARE_BYTES: usize = 32 << 20;
/// What a request counts at least, which bounds their number.
const MIN_REQUEST_BYTES: usize = 4 << 10;
/// The one account that URLs and ARNs name.
const ACCOUNT: &str = "000000000000";

struct Server {
    services: Services,
    host_check: HostCheck,
    buffers: Buffers,
    polls: Polls,
    stop: CancellationToken,
}

/// One request, as its action sees it.
struct Call<'a> {
    server: &'a Server,
    queues: &'a Queues,
    caller: &'a Caller,
    cluster: ClusterId,
    head: &'a Parts,
    remote: &'a Remote,
    region: &'a str,
    protocol: Protocol,
}

/// What a response needs to know of its request, also after a failure.
struct Exchange {
    id: String,
    protocol: Protocol,
    /// In the query protocol, it is known only after the body.
    action: Option<Action>,
}

/// A request of a proven caller, with what it counts against.
struct Admitted {
    caller: Caller,
    body: Vec<u8>,
    charges: (Option<Charge>, BufferCharge),
}

/// The JSON of a response.
type Reply = Result<Vec<u8>, Error>;

/// Serves until cancelled. Long polls then return without messages.
///
/// # Errors
/// If the listener fails.
pub async fn serve(
    listener: Acceptor,
    services: Services,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let buffers = services.entry.memory().buffers();
    let listener = listener.within(buffers.clone(), PermitKind::SqsConnections);
    let server = Server {
        host_check: HostCheck::new(services.entry.clone(), services.authorizer.clone()),
        services,
        buffers,
        polls: Polls::default(),
        stop: stop.clone(),
    };
    let routes = Routes::new()
        .fallback(respond)
        .with_state(Arc::new(server))
        .layer(from_fn(unread::announce_close));
    let routes = routes.into_make_service_with_connect_info::<Remote>();
    let serving = axum::serve(listener, routes).with_graceful_shutdown(stop.cancelled_owned());
    Ok(serving.await?)
}

async fn respond(
    State(server): State<Arc<Server>>,
    ConnectInfo(remote): ConnectInfo<Remote>,
    head: Parts,
    body: Body,
) -> Response {
    let began = Instant::now();
    let mut exchange = Exchange {
        id: message::uuid(rand::random()),
        protocol: Protocol::of(&head),
        action: None,
    };
    let result = Box::pin(server.serve(&mut exchange, &remote, &head, body)).await;
    let Exchange {
        id,
        protocol,
        action,
    } = exchange;
    let name = action.map_or("unknown", Action::name);
    let code = result
        .as_ref()
        .map_or_else(|error| error.kind.name(), |_| "OK");
    metrics::get().sqs.request(name, code, began.elapsed());
    let mut response = match result {
        Ok(body) => ([(header::CONTENT_TYPE, protocol.media_type())], body).into_response(),
        Err(error) => error.into_response(protocol, &id),
    };
    if let Ok(id) = HeaderValue::try_from(id) {
        response.headers_mut().insert("x-amzn-requestid", id);
    }
    response
}

impl Server {
    async fn serve(
        &self,
        exchange: &mut Exchange,
        remote: &Remote,
        head: &Parts,
        body: Body,
    ) -> Result<Body, Error> {
        let protocol = exchange.protocol;
        exchange.action = headers::action(head)?;
        self.host_check.admit(head.headers.get(header::HOST))?;
        let credential = Credential::of(head, &remote.origin);
        let authorizer = &self.services.authorizer;
        if protocol == Protocol::Query && !(authorizer.authenticates() && credential.is_some()) {
            headers::refuse_cross_site(&head.headers)?;
        }
        let method = exchange.action.map_or("SqsQuery", Action::name);
        let (token, signer) = match &credential {
            Some(Credential::Token(token)) => (Some(token.as_str()), None),
            Some(Credential::AccessKey(key)) => {
                (None, authorizer.signer(remote, key, method).await?)
            }
            None => (None, None),
        };
        let Admitted {
            caller,
            body,
            charges: _charges,
        } = match signer {
            Some(signer) => {
                self.admit_signed(remote, signer, method, head, body)
                    .await?
            }
            None => self.admit(remote, token, method, body).await?,
        };
        let request = match exchange.action {
            Some(action) => Request::decode(action, &body)?,
            None => query::decode(&head.uri, &body)?,
        };
        let action = *exchange.action.insert(request.action());
        drop(body);
        let call = Call {
            server: self,
            queues: &self.services.queues,
            caller: &caller,
            cluster: self.cluster()?,
            head,
            remote,
            region: &headers::region(head),
            protocol,
        };
        let mut reply = call.execute(request).await?;
        if protocol == Protocol::Query {
            reply = xml::response(action, &reply, &exchange.id)?;
        }
        if reply.len() < LARGE_ANSWER_BYTES {
            return Ok(reply.into());
        }
        // It takes room until its connection has taken it.
        let share = caller.hold_in_gateway(reply.len().min(SHARE_BYTES), SHARE_BYTES);
        let reply = charged(reply.into(), share.map_err(|_| answer_dropped())?);
        Ok(buffered::answer(&self.buffers, remote, reply)?.into())
    }

    /// For a caller that shows a token or a certificate.
    async fn admit(
        &self,
        remote: &Remote,
        token: Option<&str>,
        method: &'static str,
        body: Body,
    ) -> Result<Admitted, Error> {
        let authorizer = &self.services.authorizer;
        let caller = authorizer.identify(remote, token, method).await?;
        self.services.entry.admit_client(remote)?;
        let share = caller.hold_in_gateway(counted_bytes(&body), SHARE_BYTES)?;
        let (body, room) = self.read(body).await?;
        Ok(Admitted {
            caller,
            body,
            charges: (share, room),
        })
    }

    /// A signature covers the body, so the body comes before the proof.
    async fn admit_signed(
        &self,
        remote: &Remote,
        signer: Signer<'_>,
        method: &'static str,
        head: &Parts,
        body: Body,
    ) -> Result<Admitted, Error> {
        self.services.entry.admit_client(remote)?;
        let bytes = counted_bytes(&body);
        let _unproven = signer.hold(bytes, SHARE_BYTES)?;
        let (body, room) = self.read(body).await?;
        let token = signer.token();
        if let Err(error) = signature::verify(head, &body, token, clock::now()) {
            signer.note_failure(&error.message)?;
            return Err(error);
        }
        let authorizer = &self.services.authorizer;
        let caller = authorizer.identify(remote, Some(token), method).await?;
        let share = caller.hold_in_gateway(bytes, SHARE_BYTES)?;
        Ok(Admitted {
            caller,
            body,
            charges: (share, room),
        })
    }

    async fn read(&self, body: Body) -> Result<(Vec<u8>, BufferCharge), Error> {
        let length = body::needed_bytes(&body);
        let mut room = buffered::admit(&self.buffers, length, MIN_REQUEST_BYTES).await?;
        let body = buffered::arrive(&mut room, body::read(body)).await??;
        room.set(
            room.bytes()
                .min(buffered::REQUEST_COPIES * body.len() + MIN_REQUEST_BYTES),
        );
        Ok((body, room))
    }

    fn cluster(&self) -> Result<ClusterId, Fault> {
        Ok(self.services.entry.router()?.directory().cluster)
    }
}

impl Call<'_> {
    async fn execute(&self, request: Request) -> Reply {
        match request {
            Request::SendMessage(it) => Box::pin(self.send(it)).await,
            Request::SendMessageBatch(it) => Box::pin(self.send_batch(it)).await,
            Request::ReceiveMessage(it) => Box::pin(self.receive(it)).await,
            Request::DeleteMessage(it) => Box::pin(self.settle(it)).await,
            Request::DeleteMessageBatch(it) => Box::pin(self.settle_batch(it)).await,
            Request::ChangeMessageVisibility(it) => Box::pin(self.settle(it)).await,
            Request::ChangeMessageVisibilityBatch(it) => Box::pin(self.settle_batch(it)).await,
            Request::CreateQueue(it) => Box::pin(self.create_queue(it)).await,
            Request::DeleteQueue(it) => Box::pin(self.delete_queue(it)).await,
            Request::PurgeQueue(it) => Box::pin(self.purge_queue(it)).await,
            Request::GetQueueUrl(it) => Box::pin(self.get_queue_url(it)).await,
            Request::ListQueues(it) => Box::pin(self.list_queues(it)).await,
            Request::ListDeadLetterSourceQueues(it) => Box::pin(self.list_sources(it)).await,
            Request::GetQueueAttributes(it) => Box::pin(self.get_attributes(it)).await,
            Request::SetQueueAttributes(it) => Box::pin(self.set_attributes(it)).await,
            Request::ListQueueTags(it) => Box::pin(self.list_tags(it)).await,
            Request::TagQueue(it) => Box::pin(self.tag(it)).await,
            Request::UntagQueue(it) => Box::pin(self.untag(it)).await,
            Request::StartMessageMoveTask(it) => Box::pin(self.start_move_task(it)).await,
            Request::ListMessageMoveTasks(it) => Box::pin(self.list_move_tasks(it)).await,
            Request::CancelMessageMoveTask(it) => Box::pin(self.cancel_move_task(it)).await,
        }
    }
}

/// What a request counts against a share.
fn counted_bytes(body: &Body) -> usize {
    body::needed_bytes(body).max(MIN_REQUEST_BYTES)
}

fn reply(response: &impl Serialize) -> Reply {
    serde_json::to_vec(response).map_err(|error| Kind::InternalError.because(error.to_string()))
}

/// The response of an action that has nothing to say.
fn done() -> Reply {
    Ok(b"{}".to_vec())
}

/// The name in a queue's URL. Host and account mean nothing here, and a bare name is taken too.
fn queue_name(url: &str) -> Result<&str, Error> {
    let path = url.trim_end_matches('/');
    // The last segment of a native name with a `/` would be another queue's name.
    let is_bare = !path.contains("://") && !path.starts_with('/');
    let after_account = || Some(path.split_once(&format!("/{ACCOUNT}/"))?.1);
    let whole = is_bare.then_some(path).or_else(after_account);
    match whole.or_else(|| path.rsplit('/').next()) {
        Some(name) if !name.is_empty() => Ok(name),
        Some(_) | None => Err(Error::missing("QueueUrl")),
    }
}

fn arn(region: &str, name: &str) -> String {
    format!("arn:aws:sqs:{region}:{ACCOUNT}:{name}")
}
