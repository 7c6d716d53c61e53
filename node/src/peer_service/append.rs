//! The follower's end of an append stream.
//!
//! Invariant: a stream is one leader's, and its requests are answered in their order.

use std::pin::pin;

use futures::{StreamExt as _, stream};
use lockstep_proto::raft::v1 as pb;
use tokio::sync::{mpsc, oneshot};
use tonic::{Status, Streaming};

use super::{PeerServer, malformed};
use crate::{peer::sender::Sender, raft::wire};

/// Hands an append stream to its replica, to its end.
pub(super) async fn append(
    server: &PeerServer,
    sender: &Sender,
    mut requests: Streaming<pb::AppendRequest>,
    answers: &mpsc::Sender<Result<pb::AppendResponse, Status>>,
) -> Result<(), Status> {
    let Some(mut first) = requests.message().await? else {
        return Ok(());
    };
    let replica = server.replica(first.to.take())?;
    sender.votes(first.vote.as_ref(), server.router()?.directory())?;
    let leader = first.vote.map(|vote| vote.node_id);
    let decode = move |message: pb::AppendRequest| {
        if message.vote.map(|vote| vote.node_id) == leader {
            wire::to_append(message).map_err(malformed)
        } else {
            Err(Status::invalid_argument("a stream is one leader's"))
        }
    };
    let (failed, mut failure) = oneshot::channel();
    let messages = stream::iter([Ok(first)]).chain(requests);
    let messages = messages.map(move |message| message.and_then(decode));
    let decoded = stream::unfold((messages, failed), |(mut messages, failed)| async move {
        match messages.next().await? {
            Ok(request) => Some((request, (messages, failed))),
            Err(status) => {
                let _ = failed.send(status);
                None
            }
        }
    });
    // Raft reads them in a task of its own. It would keep the call open after its last answer, until the leader says
    // something more.
    let (_answering, over) = oneshot::channel::<()>();
    let mut results = pin!(replica.raft.stream_append(decoded.take_until(over)));
    while let Some(result) = results.next().await {
        let result = result.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
        let answer = Ok(wire::append_result(&result));
        if answers.send(answer).await.is_err() {
            return Ok(());
        }
    }
    // What was understood before is answered first.
    failure.try_recv().map_or(Ok(()), Err)
}
