//! Keeps the late copies of an administrative request from undoing what came after it.
//!
//! The meta shard knows [which requests are over](lockstep_model::meta::requests). It is asked before the request's body
//! runs, checks again with each command that the body sends it, and gets the answer before the client does.
//!
//! Invariant: a copy that arrives after its request was answered, or after its client's next one has begun, does nothing.

use futures::future::BoxFuture;
use lockstep_model::{
    MetaCommand, MetaReply, Reply, ShardId,
    meta::requests::{KeptAnswer, MAX_ANSWER_BYTES},
};
use prost::Message;

use super::context::EntryPoint;
use crate::{
    auth::NumberedRequest,
    cluster::router::{RouteError, Router, for_request, unexpected},
    error::{fault::Fault, reason::Reason},
    process::crash::{self, Fix},
};

/// Runs the body of a unary operation, unless its request is numbered and over.
pub(super) fn once<'a, R: Message + Default + 'static>(
    entry: &'a EntryPoint,
    request: Option<NumberedRequest>,
    body: BoxFuture<'a, Result<R, Fault>>,
) -> BoxFuture<'a, Result<R, Fault>> {
    let Some(request) = request.filter(|_| !crash::reverts(Fix::LateChanges)) else {
        return body;
    };
    Box::pin(async move {
        let body = Box::pin(async { Ok(body.await?.encode_to_vec()) });
        let response = run(entry, request, body).await?;
        R::decode(response.as_slice()).map_err(|_| reused(request))
    })
}

async fn run(
    entry: &EntryPoint,
    request: NumberedRequest,
    body: BoxFuture<'_, Result<Vec<u8>, Fault>>,
) -> Result<Vec<u8>, Fault> {
    let router = entry.router()?;
    if let Some(response) = begin(&router, request).await? {
        return Ok(response);
    }
    match for_request(request.id, body).await {
        Ok(response) => finish(&router, request, &response).await.map(|()| response),
        // Another copy may have been quicker.
        Err(over) if over.reason == Reason::SerialForgotten => {
            begin(&router, request).await?.ok_or(over)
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
