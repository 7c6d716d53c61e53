//! TLS with servers that are no nodes, such as a Redis.
//!
//! Invariant: such a server is shown no certificate of the node.

use std::{io, sync::Arc};

pub use lockstep_authority::outside::{OutsideTls, authorities, client_identity};
use rustls::{pki_types::ServerName, version::TLS13};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// Has the server behind a connection prove that it is called `host`.
///
/// # Errors
/// If it does not.
pub(in crate::net::transport) async fn outside(
    stream: TcpStream,
    host: &str,
    tls: OutsideTls<'_>,
) -> io::Result<TlsStream<TcpStream>> {
    let config = lockstep_authority::outside::client_config(tls, &[&TLS13])?;
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let connector = TlsConnector::from(Arc::new(config));
    connector.connect(name, stream).await
}
