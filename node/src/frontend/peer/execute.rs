//! Serves requests that other nodes forward to the shards led here.
//!
//! Invariant: every request on the stream gets exactly one answer, in any order, and at most
//! [`MAX_PENDING`] are unanswered.

use std::{future::Future, pin::Pin, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use lockstep_model::{Command, LogIndex, Query, SessionId, ShardId, body::BodyRef, name::Name};
use lockstep_proto::raft::v2 as pb;
use tonic::{Status, Streaming};

use crate::{
    cluster::router::Router,
    net::{
        request::{Request, RequestError, Response},
        served::Served,
    },
};

/// Answers that wait for the connection.
const ANSWERS_AHEAD: usize = 1_024;
/// Unanswered requests of one peer, blocked acquisitions among them: as many as it may send.
const MAX_PENDING: usize = 262_144;

type Pending = Pin<Box<dyn Future<Output = pb::ExecuteResponse> + Send>>;

/// Serves one stream; `check` judges the addressee in its first message.
pub fn serve(
    router: Arc<Router>,
    check: impl Fn(Option<pb::Addressee>) -> Result<(), Status> + Send + 'static,
    mut requests: Streaming<pb::ExecuteRequest>,
) -> Served<pb::ExecuteResponse> {
    Served::new(ANSWERS_AHEAD, |answers| async move {
        let mut pending: FuturesUnordered<Pending> = FuturesUnordered::new();
        let mut first = true;
        let mut open = true;
        while open || !pending.is_empty() {
            tokio::select! {
                message = requests.message(), if open && pending.len() < MAX_PENDING => {
                    let Ok(Some(mut message)) = message else {
                        // The caller is gone, and with it everyone who waits for an answer.
                        return;
                    };
                    if first {
                        first = false;
                        if let Err(status) = check(message.to.take()) {
                            let _ = answers.send(Err(status)).await;
                            open = false;
                            continue;
                        }
                    }
                    pending.push(Box::pin(answer(Arc::clone(&router), message)));
                }
                Some(answer) = pending.next() => {
                    if answers.send(Ok(answer)).await.is_err() {
                        return;
                    }
                }
            }
        }
    })
}

async fn answer(router: Arc<Router>, message: pb::ExecuteRequest) -> pb::ExecuteResponse {
    use pb::execute_response::Response as Wire;
    let id = message.id;
    let result = match decode(message.request, message.bodies, &message.queue) {
        // The caller then tries again, if its client still waits.
        Ok(_) if router.peers().clocks.is_late(message.deadline) => {
            Err(RequestError::NotLeader { leader: None })
        }
        Ok(request) => match router.replica(ShardId(message.shard)) {
            Some(replica) => replica.execute(request).await,
            None => Err(RequestError::NotLeader { leader: None }),
        },
        Err(error) => Err(error),
    };
    let response = match result {
        Ok(Response::Reply(reply)) => Wire::Reply(reply.encode().into()),
        Ok(Response::Answer(answer)) => Wire::Answer(answer.encode().into()),
        Ok(Response::Body(bytes)) => Wire::Body(pb::BodyRead { bytes }),
        Ok(Response::KeptAlive(ttl)) => Wire::KeptAlive(ttl.0),
        Err(error) => Wire::Error(encode_error(&error)),
    };
    pb::ExecuteResponse {
        id,
        response: Some(response),
    }
}

fn decode(
    request: Option<pb::execute_request::Request>,
    bodies: Vec<Bytes>,
    queue: &str,
) -> Result<Request, RequestError> {
    use pb::execute_request::Request as Wire;
    let malformed = |what: String| RequestError::Malformed { what };
    match request {
        Some(Wire::Command(bytes)) => {
            let command = Command::decode(&bytes);
            let command = command.map_err(|error| malformed(error.to_string()))?;
            if bodies.is_empty() {
                return Ok(Request::Command(command));
            }
            Ok(Request::Store {
                command,
                bodies,
                queue: Name::new(queue).ok(),
            })
        }
        Some(Wire::Query(bytes)) => Query::decode(&bytes)
            .map(Request::Query)
            .map_err(|error| malformed(error.to_string())),
        Some(Wire::ReadBody(place)) => Ok(Request::Body(BodyRef {
            index: LogIndex(place.index),
            ordinal: place.ordinal,
            length: place.length,
        })),
        Some(Wire::KeepAlive(session)) => Ok(Request::KeepAlive(SessionId(session))),
        Some(Wire::AwaitEnd(session)) => Ok(Request::AwaitEnd(SessionId(session))),
        None => Err(malformed("an empty request".to_owned())),
    }
}

fn encode_error(error: &RequestError) -> pb::ExecuteError {
    use pb::ExecuteErrorKind as Kind;
    let (mut memory_users, mut quota) = (String::new(), None);
    let (kind, leader) = match error {
        RequestError::NotLeader { leader } => {
            (Kind::NotLeader, leader.map_or(0, |leader| leader.0))
        }
        RequestError::Unreachable { .. } => (Kind::NotLeader, 0),
        RequestError::UnknownOutcome => (Kind::UnknownOutcome, 0),
        RequestError::Busy => (Kind::Busy, 0),
        RequestError::DiskLow => (Kind::DiskLow, 0),
        RequestError::MemoryLow { users } => {
            memory_users.clone_from(users);
            (Kind::MemoryLow, 0)
        }
        RequestError::OverQuota(refusal) => {
            quota = Some(pb::OverQuota {
                reason: refusal.reason.as_str().to_owned(),
                tenant: refusal.tenant.clone(),
                used_bytes: refusal.used_bytes,
                quota_bytes: refusal.quota_bytes,
            });
            (Kind::OverQuota, 0)
        }
        RequestError::NoSession => (Kind::NoSession, 0),
        RequestError::Malformed { .. } => (Kind::Malformed, 0),
    };
    pb::ExecuteError {
        kind: kind.into(),
        leader,
        message: error.to_string(),
        memory_users,
        quota,
    }
}

/// The same error for a call of its own.
pub(super) fn status_of(error: RequestError) -> Status {
    match error {
        RequestError::Busy => Status::resource_exhausted(error.to_string()),
        RequestError::NotLeader { .. }
        | RequestError::Unreachable { .. }
        | RequestError::UnknownOutcome
        | RequestError::DiskLow
        | RequestError::MemoryLow { .. }
        | RequestError::OverQuota(_)
        | RequestError::NoSession
        | RequestError::Malformed { .. } => Status::unavailable(error.to_string()),
    }
}
