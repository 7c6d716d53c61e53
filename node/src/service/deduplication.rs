//! Keeps the late copies of a request from undoing what came after it.
//!
//! Any request may name a deadline. Of administrative ones, the meta shard also knows [which are over](lockstep_model::meta::requests).
//! It is asked before the request's body runs, checks again with each command that the body sends it, and gets the answer
//! before the client does.
//!
//! Invariant: a copy does nothing after its deadline, after its request was answered, or after its client's next one has begun.

use futures::future::{self, BoxFuture};
use lockstep_model::{
    MetaCommand, MetaReply, Reply, ShardId,
    meta::requests::{KeptAnswer, MAX_ANSWER_BYTES},
};
use prost::Message;

use super::context::EntryPoint;
use crate::{
    auth::{Call, NumberedRequest},
    cluster::router::{RouteError, Router, for_request, unexpected, with_deadline},
    error::{fault::Fault, reason::Reason},
    net::peer::clocks::ClockReading,
    process::{
        boot_time::BootTime,
        crash::{self, Fix},
    },
};

/// The key under which a refusal tells this node's time.
const CLOCK: &str = "clock";

/// Runs the body of a unary operation, unless its deadline has passed, or its request is numbered and over.
pub(super) fn once<'a, R: Message + Default + 'static>(
    entry: &'a EntryPoint,
    call: &Call,
    body: BoxFuture<'a, Result<R, Fault>>,
) -> BoxFuture<'a, Result<R, Fault>> {
    if crash::reverts(Fix::LateChanges) {
        return body;
    }
    let deadline = call.caller().deadline.map(|it| local_deadline(entry, it));
    let (request, deadline) = match (call.numbered(), deadline.transpose()) {
        (_, Err(late)) => return Box::pin(future::err(late)),
        (None, Ok(None)) => return body,
        (None, Ok(deadline)) => return Box::pin(with_deadline(deadline, body)),
        (Some(request), Ok(deadline)) => (request, deadline),
    };
    Box::pin(async move {
        let body = Box::pin(async { Ok(body.await?.encode_to_vec()) });
        let response = run(entry, request, deadline, body).await?;
        R::decode(response.as_slice()).map_err(|_| reused(request))
    })
}

fn local_deadline(entry: &EntryPoint, deadline: ClockReading) -> Result<BootTime, Fault> {
    let (router, now) = (entry.router()?, BootTime::now());
    let clocks = &router.peers().clocks;
    let left = clocks.until(deadline).ok_or_else(|| {
        let words =
            "the request has arrived after its deadline, and nothing was done: send it again";
        Fault::unavailable(Reason::Overloaded, words).with(CLOCK, clocks.now())
    })?;
    Ok(now + left)
}

async fn run(
    entry: &EntryPoint,
    request: NumberedRequest,
    deadline: Option<BootTime>,
    body: BoxFuture<'_, Result<Vec<u8>, Fault>>,
) -> Result<Vec<u8>, Fault> {
    let router = entry.router()?;
    if let Some(response) = begin(&router, request).await? {
        return Ok(response);
    }
    match for_request(request.id, with_deadline(deadline, body)).await {
        Ok(response) => finish(&router, request, &response).await.map(|()| response),
        // Another copy may have been quicker.
        Err(over) if over.reason == Reason::SerialForgotten => {
            begin(&router, request).await?.ok_or(over)
        }
        // Some steps may be done. A client that gets this has set its deadline too early.
        Err(_) if deadline.is_some_and(|it| it <= BootTime::now()) => {
            let shard = ShardId::META;
            let unknown = Fault::from(RouteError::UnknownOutcome { shard });
            Err(unknown.with(CLOCK, router.peers().clocks.now()))
        }
        Err(fault) => Err(fault),
    }
}

/// The response that another copy got, if one has succeeded.
async fn begin(router: &Router, request: NumberedRequest) -> Result<Option<Vec<u8>>, Fault> {
    let command = MetaCommand::BeginRequest {
        id: request.id,
        acked_below: request.acked_below,
    };
    match router.command(ShardId::META, command.into()).await? {
        Reply::Done => Ok(None),
        Reply::Meta(MetaReply::Answered(kept)) if kept.fingerprint != request.fingerprint => {
            Err(reused(request))
        }
        Reply::Meta(MetaReply::Answered(kept)) => kept.response.map(Some).ok_or_else(|| {
            let words =
                "the request has succeeded, but its answer was too large to keep: read the result";
            Fault::failed(Reason::SerialForgotten, words.to_owned())
                .with("serial", request.id.serial)
        }),
        Reply::Refused(refusal) => Err(refusal.into()),
        other @ (Reply::Session(_)
        | Reply::Lock(_)
        | Reply::Meta(_)
        | Reply::Queue(_)
        | Reply::Cache(_)) => Err(unexpected(&other).into()),
    }
}

async fn finish(router: &Router, request: NumberedRequest, response: &[u8]) -> Result<(), Fault> {
    let answer = KeptAnswer {
        fingerprint: request.fingerprint,
        response: (response.len() <= MAX_ANSWER_BYTES).then(|| response.to_vec()),
    };
    let (id, shard) = (request.id, ShardId::META);
    let command = MetaCommand::FinishRequest { id, answer };
    match router.command(shard, command.into()).await {
        Ok(Reply::Done) => Ok(()),
        // The change is made, so the error must not say that nothing was done.
        Ok(_) | Err(_) => Err(RouteError::UnknownOutcome { shard }.into()),
    }
}

fn reused(request: NumberedRequest) -> Fault {
    let serial = request.id.serial;
    let words = format!("serial {serial} belongs to another request: use a new one for each");
    Fault::failed(Reason::SerialReused, words).with("serial", serial)
}
