//! The connection of a drill's client to one node.
//!
//! Invariant: a connection to a machine that has vanished is given up, so that its name is resolved anew.

use std::time::Duration;

use anyhow::Context as _;
use tonic::transport::{Channel, Endpoint};

use crate::credentials;

/// How long connecting may take.
const CONNECT: Duration = Duration::from_secs(1);
/// How long a node may leave a ping unanswered: longer than drills pause nodes.
const SILENCE: Duration = Duration::from_secs(10);

/// A channel to `HOST:PORT`, which connects when it is used.
///
/// # Errors
/// If the endpoint has another form.
pub fn open(endpoint: &str) -> anyhow::Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{endpoint}"))
        .with_context(|| format!("{endpoint} is not HOST:PORT"))?;
    let endpoint = endpoint
        .http2_keep_alive_interval(SILENCE / 2)
        .keep_alive_timeout(SILENCE);
    Ok(credentials::channel(&endpoint.connect_timeout(CONNECT)))
}
