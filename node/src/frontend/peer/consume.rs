//! Serves a consumer on another node, at a partition that is led here.
//!
//! Invariant: deliveries stay charged to the node's pool until the connection has taken them.

use http_body_util::BodyExt as _;
use lockstep_proto::raft::v2::{self as pb, consume_partition_request::Request};
use tokio::sync::mpsc;
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tonic::{Status, Streaming, body::Body};

use super::PeerServer;
use crate::{auth::charged, net::framing, process::memory::PermitKind, service::queues::partition};

/// Answers to a consumer that wait for the connection: few, because they hold messages.
const ANSWERS_AHEAD: usize = 16;

/// The body of the response.
pub(super) fn serve(
    server: PeerServer,
    mut requests: Streaming<pb::ConsumePartitionRequest>,
) -> Body {
    let buffers = server.entry.memory().buffers();
    let (answers, outgoing) = mpsc::channel(ANSWERS_AHEAD);
    let permit = buffers.permit_anyway(PermitKind::PeersClients, partition::CONSUMER_BYTES);
    tokio::spawn(async move {
        let _permit = permit;
        let served = async {
            let first = requests.message().await?.and_then(|first| first.request);
            let Some(Request::Attach(mut attach)) = first else {
                return Err(Status::invalid_argument("a consumer attaches first"));
            };
            let replica = server.replica(attach.to.take())?;
            // A connection that breaks ends the stream.
            let requests = requests.map_while(Result::ok);
            partition::serve(replica, attach, requests, &answers).await
        };
        if let Err(status) = served.await {
            let _ = answers.send(Err(status)).await;
        }
    });
    let body = framing::encode::<pb::ConsumePartitionResponse>(ReceiverStream::new(outgoing));
    Body::new(body.map_frame(move |frame| {
        frame.map_data(|data| match buffers.in_transit(data.len()) {
            Some(charge) => charged(data, charge),
            None => data,
        })
    }))
}
