//! Connections to other nodes.
//!
//! Invariant: with TLS, only the node that is meant can answer, whatever its address leads to.

use std::{collections::BTreeMap, sync::Arc};

use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use tokio::net::TcpStream;
use tonic::{
    codegen::StdError,
    transport::{Channel, Endpoint, Uri},
};
use tower::ServiceExt as _;

use super::{
    CONNECTION_WINDOW, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, PEER_HANDSHAKE_TIMEOUT,
    STREAM_WINDOW,
    gathered::Gathered,
    tls::{Expected, Tls, connector},
};
use crate::process::config::TlsMode;

/// Why a channel could not be made.
#[derive(Debug, thiserror::Error)]
#[error("{address:?} is not a valid address: {source}")]
pub struct DialError {
    address: String,
    source: tonic::transport::Error,
}

/// Opens connections to peers. Cheap to clone.
#[derive(Clone)]
pub struct Dialer {
    /// Addresses to dial in the place of advertised ones.
    instead: Arc<BTreeMap<String, String>>,
    tls: Tls,
}

impl Dialer {
    /// Dials other addresses in the place of these.
    #[must_use]
    pub fn new(instead: BTreeMap<String, String>, tls: Tls) -> Self {
        Self {
            instead: Arc::new(instead),
            tls,
        }
    }

    /// How its connections are secured.
    #[must_use]
    pub const fn tls(&self) -> &Tls {
        &self.tls
    }

    /// A channel to a peer: connects when first used, and reconnects whenever the connection was lost.
    ///
    /// # Errors
    /// If the address is malformed.
    pub fn channel(&self, address: &str, expected: Expected) -> Result<Channel, DialError> {
        let address = self.instead.get(address).map_or(address, String::as_str);
        let endpoint =
            Endpoint::from_shared(format!("http://{address}")).map_err(|source| DialError {
                address: address.to_owned(),
                source,
            })?;
        let endpoint = endpoint
            .connect_timeout(PEER_HANDSHAKE_TIMEOUT * 2)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        Ok(
            if matches!(
                self.tls.mode(),
                Some(TlsMode::Prefer | TlsMode::Mesh | TlsMode::Require)
            ) {
                endpoint.connect_with_connector_lazy(connector(self.tls.clone(), expected))
            } else {
                endpoint.connect_with_connector_lazy(plain())
            },
        )
    }
}

/// Opens connections without TLS.
fn plain()
-> impl tower::Service<Uri, Response = TokioIo<Gathered<TcpStream>>, Error = StdError, Future: Send>
+ Send
+ 'static {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    // Shared by the addresses of a name, so that one that is silent leaves time for the next.
    tcp.set_connect_timeout(Some(PEER_HANDSHAKE_TIMEOUT));
    tower::service_fn(move |to: Uri| {
        let tcp = tcp.clone();
        async move {
            let stream = tcp.oneshot(to).await?.into_inner();
            Ok::<_, StdError>(TokioIo::new(Gathered::new(stream)))
        }
    })
}
