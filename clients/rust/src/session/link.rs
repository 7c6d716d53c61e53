//! The task of one stream: opens it and passes on what arrives.
//!
//! Invariant: it ends with its stream, or as soon as the session no longer needs it.

use std::sync::Arc;

use super::{links::Opening, shared::Shared};
use crate::trunk::Receive;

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
