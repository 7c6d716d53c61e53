//! The task of one stream: opens it and passes on what arrives.
//!
//! Invariant: it ends with its stream, or as soon as the session no longer needs it.

use std::sync::Arc;

use lockstep_proto::lock::v1::{SessionRequest, lock_service_client::LockServiceClient};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::{links::Opening, shared::Shared};
use crate::{channels::Way, error::ServerError, trunk::Receive};

/// Runs one stream until its end, and tells the core.
pub(super) async fn run(shared: Arc<Shared>, opening: Opening) {
    let Opening {
        id,
        address,
        outbound,
        mut unwanted,
    } = opening;
    let session = Arc::clone(&shared);
    let receive: Receive =
        Arc::new(move |message| session.with(|core, now| core.receive(id, message, now)));
    let client = shared.client();
    let open = async {
        match client.trunks().to(&address, client.channels()).await {
            Ok(trunk) => trunk.carry(outbound, receive).await,
            Err(error) if error.code == Code::Unimplemented => {
                let ended = alone(client.channels().locks(&address), outbound, receive).await;
                ended.err().map(|status| ServerError::from_status(&status))
            }
            Err(error) => Some(error),
        }
    };
    let error = tokio::select! {
        biased;
        _ = &mut unwanted => return,
        error = open => error,
    };
    tracing::debug!(%address, link = id, error = error.as_ref().map(tracing::field::display), "stream ended");
    shared.with(|core, now| core.link_ended(id, error, now));
}

/// A gRPC stream of its own, for a node that knows no lanes.
async fn alone(
    mut node: LockServiceClient<Way>,
    outbound: mpsc::Receiver<SessionRequest>,
    receive: Receive,
) -> Result<(), Status> {
    let mut inbound = node
        .session(ReceiverStream::new(outbound))
        .await?
        .into_inner();
    while let Some(message) = inbound.message().await? {
        receive(message);
    }
    Ok(())
}
