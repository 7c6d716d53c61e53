//! Sends what a replica here applies to another node, for the watches that it serves.
//!
//! Invariant: it ends when the other node or the replica goes away, or the other node stops reading while this one lacks room.

use std::sync::Arc;

use futures::{StreamExt as _, future::join, stream::BoxStream};
use lockstep_model::Revision;
use lockstep_proto::raft::v2 as pb;
use tokio::sync::mpsc;
use tonic::Status;

use super::{Broken, FOLLOWER_BYTES, News, Telling, here, target::Target};
use crate::{
    cluster::router::Router,
    process::memory::{MessageCharge, Outbox, PermitKind},
    replica::Replica,
};

/// Messages that wait for the connection.
const AHEAD: usize = 4;

type Charged = (pb::WatchShardResponse, MessageCharge);
type Messages = mpsc::Sender<Result<Charged, Status>>;

/// Sends the changes after a revision, or without one the current holders first. Starts once the
/// replica has applied the changes up to `floor`.
pub fn serve(
    router: Arc<Router>,
    replica: Arc<Replica>,
    target: Target,
    after: Option<Revision>,
    floor: Revision,
) -> BoxStream<'static, Result<pb::WatchShardResponse, Status>> {
    let buffers = replica.node_memory().buffers();
    let (outbox, outgoing) = Outbox::<Charged, Status>::open(buffers.clone(), AHEAD);
    let (sender, news) = mpsc::channel(1);
    tokio::spawn(async move {
        let _permit = buffers.permit_anyway(PermitKind::PeersClients, FOLLOWER_BYTES);
        let following = async move {
            let mut telling = Telling::new(sender, buffers, after);
            let end = here(&router, &replica, &target, floor, &mut telling).await;
            telling.end(end).await;
        };
        let messages = outbox.sender();
        tokio::select! {
            ((), ()) = join(following, tell(news, messages)) => {}
            () = messages.closed() => {}
            () = outbox.stalled() => outbox.abort(Status::unavailable("the watch was not read")),
        }
    });
    let messages = outgoing.map(|told| told.map(|(message, _charge)| message));
    messages.boxed()
}

async fn tell(mut news: mpsc::Receiver<Result<News, Broken>>, messages: &Messages) {
    while let Some(told) = news.recv().await {
        let message = told.map(encode).map_err(|broken| match broken {
            Broken::Compacted(compacted) => Status::out_of_range(compacted.to_string()),
            Broken::Unserved(error) => Status::unavailable(error.to_string()),
        });
        if messages.send(message).await.is_err() {
            return;
        }
    }
}

fn encode(news: News) -> Charged {
    let changes = news.changes.iter().map(|change| change.encode().into());
    let message = pb::WatchShardResponse {
        revision: news.revision.map_or(0, |revision| revision.0),
        changes: changes.collect(),
    };
    (message, news.charge)
}
